package homemap

import (
	"bytes"
	"encoding/binary"
	"maps"
	"slices"
	"sync"

	"github.com/google/uuid"
)

// Mem is a Store in memory for tests. What Apply returned from is what a crash
// leaves: see CrashClone.
type Mem struct {
	mu      sync.RWMutex
	records map[memKey]*memTable
	clones  int // a table from before the latest clone is shared, and copied before it changes
	closed  bool

	unreadable map[memPage]bool // see MakeUnreadable

	// Fault, if set, is called before and after each change takes effect; an error
	// makes the call fail, after which only Get, Scan and CrashClone make sense. Set it
	// before use.
	Fault func(op string, applied bool) error
}

type memKey struct {
	volume uuid.UUID
	table  Table
}

type memTable struct {
	values map[uint64][]byte // never changed in place
	clones int               // Mem.clones when it was made
}

// NewMem returns an empty store.
func NewMem() *Mem { return &Mem{records: make(map[memKey]*memTable)} }

// CrashClone is the store as a crash at this moment leaves it.
func (s *Mem) CrashClone() *Mem {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cloneLocked()
}

func (s *Mem) cloneLocked() *Mem {
	s.clones++
	return &Mem{records: maps.Clone(s.records), clones: s.clones, unreadable: maps.Clone(s.unreadable)}
}

func (s *Mem) valuesLocked(k memKey) map[uint64][]byte {
	if t := s.records[k]; t != nil {
		return t.values
	}
	return nil
}

const keyLen = 1 + 16 + 8

func appendKey(dst []byte, volume uuid.UUID, t Table, key uint64) []byte {
	dst = append(dst, byte(t))
	dst = append(dst, volume[:]...)
	return binary.BigEndian.AppendUint64(dst, key)
}

// Get implements Reader.
func (s *Mem) Get(volume uuid.UUID, t Table, key uint64, dst []byte) ([]byte, bool, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.closed {
		return dst, false, ErrClosed
	}
	v, ok := s.valuesLocked(memKey{volume, t})[key]
	if ok && s.unreadableLocked(volume, t, key) {
		return dst, false, errMemUnreadable
	}
	return append(dst, v...), ok, nil
}

// Scan implements Reader.
func (s *Mem) Scan(volume uuid.UUID, t Table, from uint64, keysOnly bool, fn func(uint64, []byte) (bool, error)) error {
	s.mu.RLock()
	table := s.valuesLocked(memKey{volume, t})
	var keys []uint64
	for k := range table {
		if k >= from {
			keys = append(keys, k)
		}
	}
	slices.Sort(keys)
	values := make([][]byte, len(keys))
	for i, k := range keys {
		if !s.unreadableLocked(volume, t, k) {
			values[i] = table[k]
		}
	}
	closed := s.closed
	s.mu.RUnlock()
	if closed {
		return ErrClosed
	}
	for i, k := range keys {
		v := values[i]
		if keysOnly {
			v = nil
		} else if v == nil {
			return errMemUnreadable
		}
		if more, err := fn(k, v); !more || err != nil {
			return err
		}
	}
	return nil
}

func (s *Mem) fault(op string, applied bool) error {
	if s.Fault == nil {
		return nil
	}
	return s.Fault(op, applied)
}

// Apply implements Store.
func (s *Mem) Apply(volume uuid.UUID, b *Batch) error {
	if err := s.fault("apply", false); err != nil {
		return err
	}
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return ErrClosed
	}
	for _, r := range b.Records {
		k := memKey{volume, r.Table}
		t := s.records[k]
		if t == nil || t.clones != s.clones {
			t = &memTable{map[uint64][]byte{}, s.clones}
			maps.Copy(t.values, s.valuesLocked(k))
			s.records[k] = t
		}
		if r.Table == Pages {
			delete(s.unreadable, memPage{volume, r.Key})
		}
		if r.Value != nil {
			t.values[r.Key] = bytes.Clone(r.Value)
		} else if delete(t.values, r.Key); len(t.values) == 0 {
			delete(s.records, k)
		}
	}
	s.mu.Unlock()
	return s.fault("apply", true)
}

// Drop implements Store.
func (s *Mem) Drop(volume uuid.UUID) error {
	for _, t := range []Table{Meta, Presence, Pages} {
		if err := s.fault("drop", false); err != nil {
			return err
		}
		s.mu.Lock()
		delete(s.records, memKey{volume, t})
		s.mu.Unlock()
		if err := s.fault("drop", true); err != nil {
			return err
		}
	}
	return nil
}

// Volumes implements Store.
func (s *Mem) Volumes() ([]uuid.UUID, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	var out []uuid.UUID
	for k := range s.records {
		if k.table == Meta {
			out = append(out, k.volume)
		}
	}
	return out, nil
}

type memView struct{ *Mem }

func (memView) Close() {}

// View implements Store.
func (s *Mem) View() (View, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, ErrClosed
	}
	return memView{s.cloneLocked()}, nil
}

// Close implements Store.
func (s *Mem) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	return nil
}
