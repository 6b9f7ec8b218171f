package homemap

import (
	"encoding/binary"
	"fmt"
	"path/filepath"
	"slices"
	"sync"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/internal/fair"
)

// commitQueue has the batches that wait for Badger. Those that arrive during one commit share the
// next, and with it one sync.
type commitQueue struct {
	mu      sync.Mutex
	waiting []*commit
	busy    bool // a caller is committing
}

// commit is a call of Apply.
type commit struct {
	volume uuid.UUID
	batch  *Batch
	turn   chan bool // receives once: true when err is set, or false if the caller is to commit
	err    error
}

// Apply implements Store.
func (s *Badger) Apply(volume uuid.UUID, b *Batch) error {
	if i := slices.IndexFunc(b.Records, func(r Record) bool { return len(r.Value) > maxValueBytes }); i >= 0 {
		return fmt.Errorf("homemap: value of %d bytes", len(b.Records[i].Value))
	}
	q, c := &s.queue, &commit{volume: volume, batch: b, turn: make(chan bool, 1)}
	q.mu.Lock()
	q.waiting = append(q.waiting, c)
	wait := q.busy
	q.busy = true
	q.mu.Unlock()
	if wait && <-c.turn {
		return c.err
	}
	group := q.take()
	err := s.commit(group)
	q.mu.Lock()
	if q.busy = len(q.waiting) > 0; q.busy {
		q.waiting[0].turn <- false
	}
	q.mu.Unlock()
	for _, other := range group[1:] {
		other.err = err
		other.turn <- true
	}
	return err
}

// take removes the first batch, and those after it that fit into the same transaction.
func (q *commitQueue) take() []*commit {
	q.mu.Lock()
	defer q.mu.Unlock()
	n, bytes, records := 0, 0, 0
	for _, c := range q.waiting {
		bytes, records = bytes+c.batch.Bytes(), records+len(c.batch.Records)
		if n > 0 && (bytes > MaxBatchBytes || records > MaxBatchRecords || c.batch.urgent != q.waiting[0].batch.urgent) {
			break
		}
		n++
	}
	group := slices.Clone(q.waiting[:n])
	q.waiting = slices.Delete(q.waiting, 0, n)
	return group
}

// writing calls f with the locks of a write held, if the store can be written.
func (s *Badger) writing(urgent bool, f func() error) error {
	s.resumeAfterFull()
	if err := s.enter(); err != nil {
		return err
	}
	defer s.open.RUnlock()
	s.write.Lock()
	defer s.write.Unlock()
	if err := s.writableLocked(urgent); err != nil {
		return err
	}
	return f()
}

// commit writes batches in one transaction, as one link of the chain.
func (s *Badger) commit(group []*commit) error {
	return s.writing(group[0].batch.urgent, func() error {
		txn := s.db.NewTransaction(true)
		defer txn.Discard()
		next := link{number: 1, bytes: chainOverhead}
		for _, c := range group {
			next.bytes += uint64(c.batch.Bytes())
			keys := make([]byte, 0, len(c.batch.Records)*keyLen)
			for _, r := range c.batch.Records {
				keys = appendKey(keys, c.volume, r.Table, r.Key)
				var err error
				if key := keys[len(keys)-keyLen : len(keys) : len(keys)]; r.Value == nil {
					err = txn.Delete(key)
				} else {
					err = txn.Set(key, r.Value)
				}
				if err != nil {
					return fmt.Errorf("homemap: batch of %d records, %d bytes: %w", len(c.batch.Records), c.batch.Bytes(), err)
				}
			}
		}
		if n := len(s.chain); n > 0 {
			next.number = s.chain[n-1].number + 1
		}
		drop, kept := 0, s.chainBytes+next.bytes
		for ; drop < min(len(s.chain), 1000) && kept-s.chain[drop].bytes >= chainTables*uint64(s.o.MemTableBytes); drop++ {
			kept -= s.chain[drop].bytes
			if err := txn.Delete(chainKey(s.chain[drop].number)); err != nil {
				return fmt.Errorf("homemap: %w", err)
			}
		}
		if err := txn.Set(chainKey(next.number), binary.BigEndian.AppendUint64(nil, next.bytes)); err != nil {
			return fmt.Errorf("homemap: %w", err)
		}
		s.awaitThaw()
		if err := txn.Commit(); err != nil {
			return s.failLocked("write to", err)
		}
		s.chain, s.chainBytes = append(s.chain[drop:], next), kept
		return nil
	})
}

// awaitThaw waits while the file system is frozen. Badger would wait in a page fault instead, which
// stops the whole process at the next garbage collection. Linux makes an unlink wait before it looks
// for the file, so this one changes nothing.
func (s *Badger) awaitThaw() { _ = unix.Unlink(filepath.Join(s.dir, "no-such-file")) }

// dropRecords is how many records Drop deletes in one batch, which other volumes' batches may wait for.
const dropRecords = 2048

// Drop implements Store. It deletes in ordinary batches, because Badger's DropPrefix blocks all
// reads and writes while it rewrites tables. Later compactions free the space.
func (s *Badger) Drop(volume uuid.UUID) error {
	if err := s.writing(true, func() error { return nil }); err != nil {
		return err
	}
	b := Batch{urgent: true}
	var y fair.Yielder
	for _, t := range []Table{Meta, Presence, Pages} { // without its meta record the volume does not exist
		for from, more := uint64(0), true; more; {
			more = false
			err := s.Scan(volume, t, from, true, func(key uint64, _ []byte) (bool, error) {
				if from, more = key, len(b.Records) == dropRecords; !more {
					b.delete(t, key)
				}
				y.Step()
				return !more, nil
			})
			if err == nil && more {
				err = s.Apply(volume, &b)
				b.reset()
			}
			if err != nil {
				return err
			}
		}
	}
	if len(b.Records) == 0 {
		return nil
	}
	return s.Apply(volume, &b)
}
