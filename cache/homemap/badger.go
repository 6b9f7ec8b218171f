package homemap

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/options"
	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache/vfs"
)

// BadgerOptions configure a Badger store. The zero value is usable.
type BadgerOptions struct {
	// ReserveBytes of free space on the file system are left free: 0 means 512 MiB. Drop, and maps
	// that are told to by UseReserve, may use half of that.
	// A full disk kills the process inside of Badger, which maps sparse files. A quarter is enough to
	// open the store: what stopped writing at the reserve starts again.
	ReserveBytes int64
	// MemTableBytes: 0 means 20 MiB. At least 20 MiB, so that a Batch fits.
	MemTableBytes int64
	// IndexCacheBytes: 0 means 16 MiB.
	IndexCacheBytes int64
	// Logger gets Badger's messages; nil means slog.Default.
	Logger *slog.Logger
}

func (o *BadgerOptions) ensureDefaults() {
	if o.ReserveBytes == 0 {
		o.ReserveBytes = 512 << 20
	}
	o.MemTableBytes = max(o.MemTableBytes, MaxBatchBytes*100/15+1<<20) // Badger takes 15 % of one in a transaction
	if o.IndexCacheBytes == 0 {
		o.IndexCacheBytes = 16 << 20
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
}

// Badger is the Store on local disk, shared by all volumes of a node.
//
// Keys are the table's letter, the volume (16 bytes) and the number (8 bytes,
// big-endian). Beside them there is the chain: each batch carries a key of its own with
// the next number, so that a batch that Badger lost, with later ones still there, leaves
// a hole that OpenBadger sees.
type Badger struct {
	dir   string
	o     BadgerOptions
	lock  *os.File
	free  func() (int64, error) // bytes free on the file system
	files func(n int) error     // why the process cannot open n files more

	open   sync.RWMutex // read-held by each call, so that Close and reopen wait for them; guards db and closed
	db     *badger.DB   // nil if it has stopped and could not be opened again yet
	closed bool
	views  atomic.Int64 // that are open, and keep a Badger that has stopped from being closed

	queue commitQueue

	write      sync.Mutex  // guards what follows, and orders the batches
	stopped    atomic.Bool // Badger could not open a file: it is of no use until it is opened again. Set with write held
	full       atomic.Bool // failed only says that the disk was full: see resumeAfterFull. Set with write held
	failed     error       // the first failed write
	chain      []link      // the batches whose keys are kept, oldest first
	chainBytes uint64      // their sum
}

// link is one batch of the chain.
type link struct {
	number uint64
	bytes  uint64 // of the batch
}

const (
	chainTable   = 'c'
	numMemtables = 2
	// chainTables is how far the chain reaches back, in memtables: what Badger has not yet
	// moved out of its write-ahead logs is at most the active one and those that wait.
	chainTables   = numMemtables + 3
	chainOverhead = 128

	// spareFiles is how many files must be left to open before anything is written, for a log and for tables of a flush and of two compactions, and
	// beside those in the directory before Badger is opened, which ends the process if it cannot list them.
	spareFiles = 8
)

// errStopped: the process has used up its file descriptors, and Badger with it. The call may be repeated.
var errStopped = fmt.Errorf("homemap: the store waits until files can be opened: %w", unix.EMFILE)

// OpenBadger opens the store in dir, which it creates. ErrDamaged means that the caller
// is to close all use of it, call Wipe, and rebuild; ErrLocked that somebody else has
// it open; other errors come from the operating system, and wiping does not help.
//
// All files are read once and their checksums verified: Badger itself answers a damaged
// block as if its keys were not there, or ends the process.
func OpenBadger(dir string, o BadgerOptions) (*Badger, error) {
	o.ensureDefaults()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("homemap: %w", err)
	}
	vfs.NoCopy(vfs.OS(), dir)
	lock, err := lockDir(dir)
	if err != nil {
		return nil, err
	}
	s := &Badger{dir: dir, o: o, lock: lock}
	s.free = func() (int64, error) {
		var st unix.Statfs_t
		if err := unix.Statfs(dir, &st); err != nil {
			return 0, fmt.Errorf("homemap: statfs %s: %w", dir, err)
		}
		return int64(st.Bavail) * st.Bsize, nil
	}
	s.files = func(n int) error {
		for range n {
			fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
			if err != nil {
				return fmt.Errorf("homemap: open %s: %w", dir, err)
			}
			defer unix.Close(fd)
		}
		return nil
	}
	if err := s.start(); err != nil {
		unlockDir(lock)
		return nil, err
	}
	s.compactIfMarked()
	return s, nil
}

// start opens Badger. The caller holds open, or is the only one who knows the store.
func (s *Badger) start() (err error) {
	// Opening writes too: a new log file is mapped at its full size.
	if err := s.checkSpace(s.o.ReserveBytes / 4); err != nil {
		return err
	}
	if err := verifyTables(s.dir); err != nil {
		return err
	}
	if err := dropEmptyLogs(s.dir); err != nil {
		return err
	}
	if s.o.MemTableBytes, err = memTableBytes(s.dir, s.o.MemTableBytes); err != nil {
		return err
	}
	there, err := os.ReadDir(s.dir)
	if err != nil {
		return fmt.Errorf("homemap: %w", err)
	}
	if err := s.files(len(there) + spareFiles); err != nil {
		return err
	}
	if s.db, err = openDB(s.dir, s.o); err != nil {
		return err
	}
	if err := s.loadChain(); err != nil {
		s.db.Close()
		s.db = nil
		return err
	}
	return nil
}

// enter holds open for reading, for one call. A Badger that has stopped is opened again first.
func (s *Badger) enter() error {
	for {
		s.open.RLock()
		if !s.closed && !s.stopped.Load() {
			return nil
		}
		s.open.RUnlock()
		if err := s.reopen(); err != nil {
			return err
		}
	}
}

// reopen closes a Badger that has stopped, and opens it again, if there are files for it. All that Apply has said to be durable is in its logs and tables, and
// the batch that failed is there whole or not at all.
func (s *Badger) reopen() error {
	s.open.Lock()
	defer s.open.Unlock()
	switch {
	case s.closed:
		return ErrClosed
	case !s.stopped.Load():
		return nil // somebody else did it
	case s.views.Load() > 0:
		return errStopped // their next step fails, and they are closed
	}
	if err := s.files(spareFiles); err != nil {
		return err
	}
	if err := s.checkSpace(s.o.ReserveBytes / 4); err != nil { // closing writes the memtables
		return err
	}
	if s.db != nil {
		if err := s.db.Close(); err != nil {
			s.o.Logger.Warn("home map store did not close cleanly; verifying and reopening it", "dir", s.dir, "err", err)
		}
		s.db = nil
	}
	if err := s.start(); err != nil {
		return err
	}
	if s.full.Swap(false) {
		s.failed = nil
	}
	s.stopped.Store(false)
	s.o.Logger.Warn("home map store recovered from a lack of file descriptors or disk space", "dir", s.dir)
	return nil
}

// resumeAfterFull has Badger opened again once a disk that failed a write has room. Until then it
// serves reads. An open view would make reads fail during the wait, so it delays this.
func (s *Badger) resumeAfterFull() {
	if s.full.Load() && s.views.Load() == 0 && s.CheckSpace(0) == nil {
		s.open.RLock()
		defer s.open.RUnlock()
		s.write.Lock()
		defer s.write.Unlock()
		if s.full.Load() {
			s.stopped.Store(true)
		}
	}
}

func lockDir(dir string) (*os.File, error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, fmt.Errorf("homemap: %w", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		if errors.Is(err, unix.EWOULDBLOCK) {
			return nil, fmt.Errorf("%w: %s", ErrLocked, dir)
		}
		return nil, fmt.Errorf("homemap: lock %s: %w", dir, err)
	}
	return f, nil
}

// unlockDir does not rely on Close, because a child process shares the lock between fork and exec.
func unlockDir(f *os.File) {
	_ = unix.Flock(int(f.Fd()), unix.LOCK_UN)
	f.Close()
}

// Wipe empties the directory of a store that is not open.
func Wipe(dir string) error {
	lock, err := lockDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer unlockDir(lock)
	list, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("homemap: %w", err)
	}
	for _, e := range list {
		if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
			return fmt.Errorf("homemap: %w", err)
		}
	}
	if err := lock.Sync(); err != nil {
		return fmt.Errorf("homemap: sync %s: %w", dir, err)
	}
	return nil
}

// system reports an error that says nothing about the files' content.
func system(err error) bool {
	return errors.Is(err, fs.ErrPermission) || vfs.IsFull(err) || errors.Is(err, unix.EMFILE) ||
		errors.Is(err, unix.ENFILE) || errors.Is(err, unix.ENOMEM) || errors.Is(err, unix.EROFS)
}

// outOfFiles reports an error of Badger, which hides the causes of its errors but for their text, that is about file descriptors, of the process or of the machine.
func outOfFiles(err error) bool { return strings.Contains(err.Error(), unix.EMFILE.Error()) }

// dropEmptyLogs deletes logs without a byte, which keep Badger from being opened. A process leaves one behind that is killed between two system calls: Badger gives a new log its size after it has made the file, and takes
// it away before it deletes one. What is in force was never only there: it is synced with the size.
func dropEmptyLogs(dir string) error {
	for _, kind := range []string{"*.mem", "*.vlog"} {
		logs, err := filepath.Glob(filepath.Join(dir, kind))
		if err != nil {
			return err
		}
		for _, f := range logs {
			st, err := os.Stat(f)
			if err == nil && st.Size() == 0 {
				err = os.Remove(f)
			}
			if err != nil {
				return fmt.Errorf("homemap: %w", err)
			}
		}
	}
	return nil
}

// memTableBytes returns the size of memtables, bytes or what the logs in dir need that were written with larger ones: Badger ends the process
// if what it replays does not fit. A log's file is twice as long as its memtable, or as long as what is in it, if it was replayed before.
func memTableBytes(dir string, bytes int64) (int64, error) {
	logs, err := filepath.Glob(filepath.Join(dir, "*.mem"))
	most := bytes
	for _, f := range logs {
		st, err := os.Stat(f)
		if err != nil {
			return 0, fmt.Errorf("homemap: %w", err)
		}
		need := st.Size()
		if need >= 2*bytes {
			need /= 2
		}
		most = max(most, min(need, 1<<30))
	}
	return most, err
}

func openDB(dir string, o BadgerOptions) (db *badger.DB, err error) {
	defer panicOnFault()()
	defer func() {
		if r := recover(); r != nil {
			db, err = nil, fmt.Errorf("%w: open %s: %w", ErrDamaged, dir, panicError(r))
		}
	}()
	db, err = badger.Open(badger.DefaultOptions(dir).
		WithSyncWrites(true).
		WithDetectConflicts(false).
		WithNumVersionsToKeep(1). // versions that an open view needs are kept
		WithMemTableSize(o.MemTableBytes).
		WithNumMemtables(numMemtables).
		WithBlockCacheSize(0). // blocks that are not compressed are used where the file is mapped
		WithIndexCacheSize(o.IndexCacheBytes).
		WithCompression(options.None).
		WithNumCompactors(2).
		WithValueLogFileSize(64 << 20). // it stays empty: values are below the threshold
		WithMetricsEnabled(false).
		WithBypassLockGuard(true). // the directory is locked by us
		// Records have checksums of their own. Badger's would turn a damaged block into
		// a missing key; see DESIGN.md.
		WithChecksumVerificationMode(options.NoVerification).
		WithLogger(badgerLog{o.Logger.With("component", "badger", "dir", dir)}))
	switch {
	case err == nil:
		return db, nil
	case system(err):
		return nil, fmt.Errorf("homemap: open %s: %w", dir, err)
	case outOfFiles(err): // there may be some again already
		return nil, fmt.Errorf("homemap: open %s: %w (%w)", dir, err, unix.EMFILE)
	}
	// Badger hides the cause of its errors: find out whether the system is at fault.
	if cause := probe(dir); cause != nil {
		return nil, fmt.Errorf("homemap: open %s: %w (%w)", dir, err, cause)
	}
	return nil, fmt.Errorf("%w: open %s: %w", ErrDamaged, dir, err)
}

// probe does what opening a store needs and returns an error of the system that says
// nothing about the files' content.
func probe(dir string) error {
	f, err := os.CreateTemp(dir, "probe")
	if err == nil {
		_, err = f.Write(make([]byte, 4096))
		if err == nil {
			err = f.Sync()
		}
		f.Close()
		os.Remove(f.Name())
	}
	if err != nil {
		return err
	}
	list, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range list {
		f, err := os.OpenFile(filepath.Join(dir, e.Name()), os.O_RDWR, 0)
		if err == nil {
			f.Close()
		} else if system(err) {
			return err
		}
	}
	return nil
}

func (s *Badger) checkSpace(reserve int64) error {
	free, err := s.free()
	if err != nil {
		return err
	}
	if free < reserve {
		return fmt.Errorf("%w: %d MiB are free in %s: free at least %d MiB more", ErrNoSpace, free>>20, s.dir, (reserve-free+1<<20-1)>>20)
	}
	return nil
}

func chainKey(n uint64) []byte { return binary.BigEndian.AppendUint64([]byte{chainTable}, n) }

// loadChain reads the chain and finds holes in it.
func (s *Badger) loadChain() error {
	s.chain, s.chainBytes = nil, 0
	err := s.db.View(func(txn *badger.Txn) error {
		it := txn.NewIterator(badger.IteratorOptions{Prefix: []byte{chainTable}, PrefetchValues: true, PrefetchSize: 100})
		defer it.Close()
		for it.Rewind(); it.Valid(); it.Next() {
			key := it.Item().Key()
			var n link
			err := it.Item().Value(func(v []byte) error {
				if len(key) != 9 || len(v) != 8 {
					return fmt.Errorf("%w: chain key of %d bytes", ErrDamaged, len(key))
				}
				n = link{binary.BigEndian.Uint64(key[1:]), binary.BigEndian.Uint64(v)}
				return nil
			})
			if err != nil {
				return err
			}
			if k := len(s.chain); k > 0 && s.chain[k-1].number+1 != n.number {
				return fmt.Errorf("%w: batches %d to %d are missing", ErrDamaged, s.chain[k-1].number+1, n.number-1)
			}
			s.chain, s.chainBytes = append(s.chain, n), s.chainBytes+n.bytes
		}
		return nil
	})
	return s.readError(err)
}

// readError classifies an error of a read.
func (s *Badger) readError(err error) error {
	switch {
	case err == nil || errors.Is(err, ErrDamaged):
		return err
	case errors.Is(err, badger.ErrDBClosed):
		return ErrClosed
	}
	return fmt.Errorf("%w: %s: %w", ErrDamaged, s.dir, err)
}

// guard runs a read of Badger, whose decoders panic on damaged blocks. It is run again if Badger stopped meanwhile.
func (s *Badger) guard(read func() error) error {
	for {
		if err := s.enter(); err != nil {
			return err
		}
		err := s.recovered(read)
		s.open.RUnlock()
		if err != errStopped {
			return err
		}
	}
}

func (s *Badger) recovered(read func() error) (err error) {
	defer panicOnFault()()
	defer func() {
		if r := recover(); r != nil {
			// A write that fails may leave Badger without a memtable, and reads panic before it has returned.
			s.write.Lock()
			defer s.write.Unlock()
			switch {
			case s.stopped.Load() || s.full.Load():
				s.stopped.Store(true)
				err = errStopped
			case s.failed != nil:
				err = s.failed
			default:
				err = fmt.Errorf("%w: %s: %w", ErrDamaged, s.dir, panicError(r))
			}
		}
	}()
	return read()
}

// Get implements Reader.
func (s *Badger) Get(volume uuid.UUID, t Table, key uint64, dst []byte) (value []byte, ok bool, err error) {
	value = dst
	read := func() error {
		return s.db.View(func(txn *badger.Txn) (err error) {
			value, ok, err = s.get(txn, volume, t, key, dst)
			return err
		})
	}
	if err = s.guard(read); errors.Is(err, errSector) { // the failure may be transient
		err = s.guard(read)
	}
	return value, ok, err
}

func (s *Badger) get(txn *badger.Txn, volume uuid.UUID, t Table, key uint64, dst []byte) ([]byte, bool, error) {
	var k [keyLen]byte
	item, err := txn.Get(appendKey(k[:0], volume, t, key))
	if errors.Is(err, badger.ErrKeyNotFound) {
		return dst, false, nil
	}
	if err == nil {
		err = item.Value(func(v []byte) error {
			dst = append(dst, v...)
			return nil
		})
	}
	return dst, err == nil, s.readError(err)
}

// Scan implements Reader.
func (s *Badger) Scan(volume uuid.UUID, t Table, from uint64, keysOnly bool, fn func(uint64, []byte) (bool, error)) error {
	v, err := s.View()
	if err != nil {
		return err
	}
	defer v.Close()
	return v.Scan(volume, t, from, keysOnly, fn)
}

func (s *Badger) scan(txn *badger.Txn, volume uuid.UUID, t Table, from uint64, keysOnly bool, fn func(uint64, []byte) (bool, error)) error {
	var it *badger.Iterator
	var key uint64
	var value []byte
	// One step at a time, so that a panic in fn is not taken for damage.
	step := func(first bool) (more bool, err error) {
		err = s.guard(func() error {
			if first {
				start := appendKey(nil, volume, t, from)
				it = txn.NewIterator(badger.IteratorOptions{
					Prefix: start[:keyLen-8], PrefetchValues: false,
				})
				it.Seek(start)
			} else {
				it.Next()
			}
			if more = it.Valid(); !more {
				return nil
			}
			k := it.Item().Key()
			if len(k) != keyLen {
				return fmt.Errorf("%w: key of %d bytes", ErrDamaged, len(k))
			}
			key, value = binary.BigEndian.Uint64(k[keyLen-8:]), value[:0]
			if keysOnly {
				return nil
			}
			return s.readError(it.Item().Value(func(v []byte) error {
				value = append(value, v...)
				return nil
			}))
		})
		return more, err
	}
	defer func() {
		if it != nil {
			it.Close()
		}
	}()
	for first := true; ; first = false {
		more, err := step(first)
		if err != nil || !more {
			return err
		}
		v := value
		if keysOnly {
			v = nil
		}
		if more, err := fn(key, v); err != nil || !more {
			return err
		}
	}
}

// badgerView is a read transaction. Badger keeps what it sees until it is discarded.
type badgerView struct {
	s     *Badger
	txn   *badger.Txn
	close sync.Once
}

// View implements Store.
func (s *Badger) View() (View, error) {
	if err := s.enter(); err != nil {
		return nil, err
	}
	defer s.open.RUnlock()
	s.views.Add(1)
	return &badgerView{s: s, txn: s.db.NewTransaction(false)}, nil
}

func (v *badgerView) Get(volume uuid.UUID, t Table, key uint64, dst []byte) (value []byte, ok bool, err error) {
	value = dst
	err = v.s.guard(func() (err error) {
		value, ok, err = v.s.get(v.txn, volume, t, key, dst)
		return err
	})
	return value, ok, err
}

func (v *badgerView) Scan(volume uuid.UUID, t Table, from uint64, keysOnly bool, fn func(uint64, []byte) (bool, error)) error {
	return v.s.scan(v.txn, volume, t, from, keysOnly, fn)
}

func (v *badgerView) Close() {
	v.close.Do(func() {
		v.txn.Discard()
		v.s.views.Add(-1)
	})
}

// writableLocked returns why nothing can be written. The caller holds open for reading and
// write.
func (s *Badger) writableLocked(urgent bool) error {
	if s.stopped.Load() {
		return errStopped
	}
	if s.failed != nil {
		return s.failed
	}
	if err := s.files(spareFiles); err != nil {
		return err
	}
	if urgent {
		return s.checkSpace(s.o.ReserveBytes / 2)
	}
	return s.CheckSpace(0)
}

// CheckSpace returns ErrNoSpace unless the file system has so many bytes free beyond the reserve.
func (s *Badger) CheckSpace(bytes int64) error { return s.checkSpace(s.o.ReserveBytes + bytes) }

// failLocked ends writing after an error of Badger: for ever, or until it is opened again if all that was missing is a file descriptor. It needs one for a
// new memtable, and that before it writes anything of a batch. The same goes for disk space. The caller holds write.
func (s *Badger) failLocked(what string, err error) error {
	if outOfFiles(err) {
		s.stopped.Store(true)
		return errStopped
	}
	if vfs.IsFull(err) {
		s.full.Store(true)
		s.failed = fmt.Errorf("%w: %s %s failed: %w", ErrNoSpace, what, s.dir, err)
		return s.failed
	}
	s.failed = fmt.Errorf("homemap: %s %s failed; restart the gateway when its disk is repaired: %w", what, s.dir, err)
	return s.failed
}

// Volumes implements Store.
func (s *Badger) Volumes() (out []uuid.UUID, err error) {
	err = s.guard(func() error {
		out = nil
		return s.db.View(func(txn *badger.Txn) error {
			it := txn.NewIterator(badger.IteratorOptions{Prefix: []byte{byte(Meta)}})
			defer it.Close()
			for it.Rewind(); it.Valid(); it.Next() {
				if k := it.Item().Key(); len(k) == keyLen {
					out = append(out, uuid.UUID(k[1:17]))
				}
			}
			return nil
		})
	})
	return out, err
}

// Close implements Store. Views must have been closed.
func (s *Badger) Close() error {
	s.open.Lock()
	defer s.open.Unlock()
	if s.closed {
		return nil
	}
	s.closed = true
	var err error
	if s.db != nil {
		var abandoned bool
		if abandoned, err = closeDB(s.db, s.dir); abandoned { // Badger still runs, so the directory stays locked
			return fmt.Errorf("homemap: close %s: cannot write to its disk: %w", s.dir, err)
		}
	}
	unlockDir(s.lock)
	if err != nil {
		return fmt.Errorf("homemap: close %s: %w", s.dir, err)
	}
	return nil
}

// closeDB closes the database, or gives up if its directory cannot be written, because Badger would
// retry its last flush for ever. No data is lost, because the next start replays Badger's log.
func closeDB(db *badger.DB, dir string) (abandoned bool, _ error) {
	closed := make(chan error, 1)
	go func() { closed <- db.Close() }()
	for {
		select {
		case err := <-closed:
			return false, err
		case <-time.After(2 * time.Second):
		}
		if err := probe(dir); err != nil && !outOfFiles(err) {
			return true, err
		}
	}
}

// badgerLog passes Badger's messages on. Its information is debugging to us, and so are its warnings: statistics of its caches.
type badgerLog struct{ l *slog.Logger }

func (b badgerLog) Errorf(f string, a ...any)   { b.l.Error("badger: " + text(f, a)) }
func (b badgerLog) Warningf(f string, a ...any) { b.l.Debug("badger: " + text(f, a)) }
func (b badgerLog) Infof(f string, a ...any)    { b.l.Debug("badger: " + text(f, a)) }
func (b badgerLog) Debugf(string, ...any)       {}

func text(f string, a []any) string { return strings.TrimSpace(fmt.Sprintf(f, a...)) }
