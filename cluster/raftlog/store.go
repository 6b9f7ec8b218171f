// Package raftlog keeps Raft's log and votes in one bbolt file. It implements raft.LogStore, raft.MonotonicLogStore and raft.StableStore.
//
// The file is read once, when it is opened, and every entry is compared with its checksum; after that it is only written to, and reads come from
// memory. So a disk that fails later fails a write, which Raft can bear, and never a read, over which it would panic. The log is short:
// what is older than the last snapshots is deleted.
package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/internal/simsync"
)

// Errors of a Store.
var (
	// ErrDamaged: the file is not what was written. Nothing was changed.
	ErrDamaged = errors.New("raftlog: the log is damaged")
	// ErrFailed: a write has failed. Whether it is in the file is not known, and the store takes no other.
	ErrFailed = errors.New("raftlog: a write failed")
)

// errNotFound has the text by which Raft knows it.
var errNotFound = errors.New("not found")

var (
	bucketLog    = []byte("log")    // index, 8 bytes, big-endian: an entry
	bucketValues = []byte("values") // term and votes: CRC32C of key and value u32, big-endian | value
)

// An entry is, big-endian:
//
//	 0  CRC32C of the index, 8 bytes, and of all that follows  u32
//	 4  term                                                   u64
//	12  type                                                   u8
//	13  when the leader appended it, Unix nanoseconds; 0: unknown  i64
//	21  data
const entryHeader = 21

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// sum is the CRC32C of a key and what stands under it.
func sum(key, b []byte) uint32 { return crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, b) }

func encodeEntry(key []byte, l *raft.Log) []byte {
	b := make([]byte, entryHeader, entryHeader+len(l.Data))
	binary.BigEndian.PutUint64(b[4:], l.Term)
	b[12] = byte(l.Type)
	if !l.AppendedAt.IsZero() {
		binary.BigEndian.PutUint64(b[13:], uint64(l.AppendedAt.UnixNano()))
	}
	b = append(b, l.Data...)
	binary.BigEndian.PutUint32(b, sum(key, b[4:]))
	return b
}

func decodeEntry(key, b []byte) (*raft.Log, error) {
	if len(key) != 8 || len(b) < entryHeader || binary.BigEndian.Uint32(b) != sum(key, b[4:]) {
		return nil, fmt.Errorf("%w: entry %x", ErrDamaged, key)
	}
	l := &raft.Log{Index: binary.BigEndian.Uint64(key), Term: binary.BigEndian.Uint64(b[4:]), Type: raft.LogType(b[12]), Data: slices.Clone(b[entryHeader:])}
	if ns := int64(binary.BigEndian.Uint64(b[13:])); ns != 0 {
		l.AppendedAt = time.Unix(0, ns)
	}
	return l, nil
}

func putValue(values *bbolt.Bucket, key, value []byte) error {
	return values.Put(key, append(binary.BigEndian.AppendUint32(nil, sum(key, value)), value...))
}

func indexKey(index uint64) []byte { return binary.BigEndian.AppendUint64(nil, index) }

// Store is an open log. Its methods may be called concurrently. Entries that it returned are not to be changed.
type Store struct {
	db   *bbolt.DB
	file *os.File

	path     string
	pageSize int
	pause    atomic.Pointer[func() error] // see WaitForRoom
	full     atomic.Pointer[error]        // see Full

	write    fair.Mutex // one write after the other; taken before mu
	failed   error      // guarded by write: the first failure is final
	voteTerm []byte     // guarded by write: see Set

	mu     sync.RWMutex // guards all below
	log    []*raft.Log  // without gaps
	values map[string][]byte
}

var (
	_ raft.LogStore          = (*Store)(nil)
	_ raft.MonotonicLogStore = (*Store)(nil)
	_ raft.StableStore       = (*Store)(nil)
)

// Create makes an empty log, where no file may be.
func Create(path string) (*Store, error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, fmt.Errorf("raftlog: %w", err)
	}
	f.Close()
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: time.Second})
	if err != nil {
		return nil, fmt.Errorf("raftlog: %s: %w", path, err)
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		_, err1 := tx.CreateBucket(bucketLog)
		_, err2 := tx.CreateBucket(bucketValues)
		return errors.Join(err1, err2)
	})
	if err = errors.Join(err, db.Close()); err != nil {
		return nil, fmt.Errorf("raftlog: %s: %w", path, err)
	}
	return Open(path)
}

// Open opens a log that is there, and reads all of it. A missing one is fs.ErrNotExist, and none is made. One process can have it open.
func Open(path string) (*Store, error) {
	if _, err := os.Stat(path); err != nil {
		return nil, fmt.Errorf("raftlog: %w", err)
	}
	s := &Store{path: path, values: make(map[string][]byte)}
	if err := s.load(path); err != nil {
		s.abandon()
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return s, nil
}

// load reads the file. bbolt panics over pages that make no sense, and the system answers pages that cannot be read, or lie behind the end of a file that
// was cut, with a signal: both are damage here.
func (s *Store) load(path string) (err error) {
	defer caught(&err)()
	if s.db, err = bbolt.Open(path, 0o600, s.options()); err != nil {
		if errors.Is(err, bbolterrors.ErrTimeout) {
			return fmt.Errorf("raftlog: another process has the log open: %w", err)
		}
		if errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM) {
			return fmt.Errorf("raftlog: %w", err)
		}
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	s.pageSize = s.db.Info().PageSize
	return s.db.View(func(tx *bbolt.Tx) error {
		log, values := tx.Bucket(bucketLog), tx.Bucket(bucketValues)
		if log == nil || values == nil {
			return fmt.Errorf("%w: it is another kind of file", ErrDamaged)
		}
		if err := values.ForEach(func(k, v []byte) error {
			if len(v) < 4 || binary.BigEndian.Uint32(v) != sum(k, v[4:]) {
				return fmt.Errorf("%w: value %q", ErrDamaged, k)
			}
			s.values[string(k)] = slices.Clone(v[4:])
			return nil
		}); err != nil {
			return err
		}
		return log.ForEach(func(k, v []byte) error {
			l, err := decodeEntry(k, v)
			if err != nil {
				return err
			}
			if n := len(s.log); n > 0 && l.Index != s.log[n-1].Index+1 {
				return fmt.Errorf("%w: entry %d follows %d", ErrDamaged, l.Index, s.log[n-1].Index)
			}
			s.log = append(s.log, l)
			return nil
		})
	})
}

// options make bbolt open an existing file, and leave it in s.file.
func (s *Store) options() *bbolt.Options {
	return &bbolt.Options{Timeout: time.Second, OpenFile: func(name string, flag int, mode os.FileMode) (*os.File, error) {
		var err error
		s.file, err = os.OpenFile(name, flag&^os.O_CREATE, mode)
		return s.file, err
	}}
}

// caught makes errors of panics and of faults in mapped memory, until what it returns is called, deferred.
func caught(err *error) func() {
	faults := debug.SetPanicOnFault(true)
	return func() {
		debug.SetPanicOnFault(faults)
		if p := recover(); vfs.IsMemoryFault(p) {
			*err = fmt.Errorf("%w: a sector cannot be read, or the file was cut short: look for device errors in the system log", ErrDamaged)
		} else if p != nil {
			*err = fmt.Errorf("%w: %v", ErrDamaged, p)
		}
	}
}

// Close closes the file. It waits for a write that is under way, and is idempotent.
func (s *Store) Close() error {
	s.write.Lock()
	defer s.write.Unlock()
	if s.failed != nil {
		s.abandon()
		return nil
	}
	return s.db.Close()
}

// abandon gives up a file over which bbolt has failed, perhaps with its locks held. What it has mapped stays so, and would keep the file locked.
func (s *Store) abandon() {
	if s.file != nil {
		_ = syscall.Flock(int(s.file.Fd()), syscall.LOCK_UN)
		s.file.Close()
	}
}

// update writes, durably when it returns nil. The caller holds write. The first failure is final: what a failed sync has left is not known.
// For a full disk, see WaitForRoom.
func (s *Store) update(change func(log, values *bbolt.Bucket) error) (err error) {
	if s.failed != nil {
		return s.failed
	}
	defer func() {
		if err != nil {
			err = fmt.Errorf("%w: %w", ErrFailed, err)
			s.failed = err
		}
	}()
	defer caught(&err)()
	if err := simsync.Fault(s.path); err != nil {
		return &os.PathError{Op: "update", Path: s.path, Err: err}
	}
	err = s.untilRoom(func() error {
		return s.db.Update(func(tx *bbolt.Tx) error { return change(tx.Bucket(bucketLog), tx.Bucket(bucketValues)) })
	})
	simsync.Done(s.path) // bbolt has synced the data,
	simsync.Done(s.path) // and then the page that points to it
	return err
}

// IsMonotonic implements raft.MonotonicLogStore. With it Raft deletes the whole log when it installs a snapshot. Otherwise it would keep entries that
// conflict with the snapshot, and send them to others if it became leader.
func (s *Store) IsMonotonic() bool { return true }

// FirstIndex implements raft.LogStore.
func (s *Store) FirstIndex() (uint64, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if len(s.log) == 0 {
		return 0, nil
	}
	return s.log[0].Index, nil
}

// LastIndex implements raft.LogStore.
func (s *Store) LastIndex() (uint64, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if len(s.log) == 0 {
		return 0, nil
	}
	return s.log[len(s.log)-1].Index, nil
}

// GetLog implements raft.LogStore.
func (s *Store) GetLog(index uint64, l *raft.Log) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if len(s.log) == 0 || index < s.log[0].Index || index > s.log[len(s.log)-1].Index {
		return raft.ErrLogNotFound
	}
	*l = *s.log[index-s.log[0].Index]
	return nil
}

// StoreLog implements raft.LogStore.
func (s *Store) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore. All entries are stored, or none.
func (s *Store) StoreLogs(logs []*raft.Log) error {
	s.write.Lock()
	defer s.write.Unlock()
	last, _ := s.LastIndex()
	copies := make([]*raft.Log, len(logs))
	for i, l := range logs {
		if last != 0 && l.Index != last+1 {
			return fmt.Errorf("raftlog: entry %d cannot follow %d", l.Index, last)
		}
		last = l.Index
		copies[i] = &raft.Log{Index: l.Index, Term: l.Term, Type: l.Type, Data: l.Data, AppendedAt: l.AppendedAt}
	}
	err := s.update(func(log, _ *bbolt.Bucket) error {
		log.FillPercent = 1 // entries come in order
		for _, l := range logs {
			key := indexKey(l.Index)
			if err := log.Put(key, encodeEntry(key, l)); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.log = append(s.log, copies...)
	return nil
}

// DeleteRange implements raft.LogStore. The range is one end of the log, or all of it.
func (s *Store) DeleteRange(from, to uint64) error {
	s.write.Lock()
	defer s.write.Unlock()
	first, _ := s.FirstIndex()
	last, _ := s.LastIndex()
	from, to = max(from, first), min(to, last)
	if first == 0 || from > to {
		return nil
	}
	if from != first && to != last {
		return fmt.Errorf("raftlog: deleting %d to %d would leave a gap between %d and %d", from, to, first, last)
	}
	err := s.update(func(log, _ *bbolt.Bucket) error {
		for index := from; index <= to; index++ {
			if err := log.Delete(indexKey(index)); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if from == first {
		s.log = slices.Clone(s.log[to-first+1:])
	} else {
		s.log = slices.Clone(s.log[:from-first])
	}
	return nil
}

// Raft stores a vote by two calls, for its term and then for its candidate.
const (
	keyVoteTerm      = "LastVoteTerm"
	keyVoteCandidate = "LastVoteCand"
)

// Set implements raft.StableStore. The term of a vote takes effect with its candidate,
// in one transaction. Any other value is durable when Set returns, and is written only if it has
// changed: Raft stores its term again at each start, and whenever a candidate finds a leader.
func (s *Store) Set(key, value []byte) error {
	isVote := string(key) == keyVoteTerm || string(key) == keyVoteCandidate
	if was, err := s.Get(key); !isVote && err == nil && bytes.Equal(was, value) {
		return nil
	}
	s.write.Lock()
	defer s.write.Unlock()
	changes := map[string][]byte{string(key): slices.Clone(value)}
	switch {
	case string(key) == keyVoteTerm:
		s.voteTerm = slices.Clone(value)
		return s.failed
	case isVote && s.voteTerm != nil:
		changes[keyVoteTerm], s.voteTerm = s.voteTerm, nil
	}
	err := s.update(func(_, values *bbolt.Bucket) (err error) {
		for key, value := range changes {
			err = errors.Join(err, putValue(values, []byte(key), value))
		}
		return err
	})
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.Copy(s.values, changes)
	return nil
}

// Get implements raft.StableStore.
func (s *Store) Get(key []byte) ([]byte, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	value, ok := s.values[string(key)]
	if !ok {
		return nil, errNotFound
	}
	return slices.Clone(value), nil
}

// SetUint64 implements raft.StableStore.
func (s *Store) SetUint64(key []byte, value uint64) error {
	return s.Set(key, binary.BigEndian.AppendUint64(nil, value))
}

// GetUint64 implements raft.StableStore.
func (s *Store) GetUint64(key []byte) (uint64, error) {
	value, err := s.Get(key)
	if err != nil {
		return 0, err
	}
	if len(value) != 8 {
		return 0, fmt.Errorf("%w: %q is not a number", ErrDamaged, key)
	}
	return binary.BigEndian.Uint64(value), nil
}
