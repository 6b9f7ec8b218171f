package homemap

import (
	"fmt"
	"syscall"

	"github.com/google/uuid"
)

// memPage names one page of a Mem.
type memPage struct {
	volume uuid.UUID
	number uint64
}

// errMemUnreadable is ErrDamaged, as Badger's error for an unreadable sector is.
var errMemUnreadable = fmt.Errorf("%w: a page cannot be read: %w", ErrDamaged, syscall.EIO)

// MakeUnreadable has reads of all stored pages fail, each until it is written again. That outlasts a crash.
func (s *Mem) MakeUnreadable() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unreadable = map[memPage]bool{}
	for k, t := range s.records {
		if k.table != Pages {
			continue
		}
		for number := range t.values {
			s.unreadable[memPage{k.volume, number}] = true
		}
	}
}

// MakeReadable undoes MakeUnreadable.
func (s *Mem) MakeReadable() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unreadable = nil
}

func (s *Mem) unreadableLocked(volume uuid.UUID, t Table, key uint64) bool {
	return t == Pages && s.unreadable[memPage{volume, key}]
}
