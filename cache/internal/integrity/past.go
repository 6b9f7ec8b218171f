package integrity

import (
	"context"
	"maps"
	"sync"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// pastState is the known damage of snapshots and history. It is stored only in the bucket's record.
type pastState struct {
	mu       sync.RWMutex
	known    volumelog.PastDamage
	recorded volumelog.PastDamage
}

// at returns the fault of a snapshot, and the gap after it if it is an anchor.
func (s *pastState) at(id uuid.UUID) (string, volumelog.LogGap) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.known.Snapshots[id], s.known.Gaps[id]
}

// clone returns a copy of the known damage.
func (s *pastState) clone() volumelog.PastDamage {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return union(s.known)
}

func (s *pastState) change(f func(volumelog.PastDamage)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f(s.known)
}

func (s *pastState) unrecorded() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return !s.known.Equal(s.recorded)
}

func (s *pastState) noteRecorded(d volumelog.PastDamage) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.recorded = d
}

// inherit adopts the bucket's record, because another owner may have changed it. Findings that could
// not be recorded stay.
func (s *pastState) inherit(found volumelog.PastDamage) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.known.Equal(s.recorded) {
		s.known = volumelog.PastDamage{}
	}
	s.known, s.recorded = union(found, s.known), found
}

func union(all ...volumelog.PastDamage) volumelog.PastDamage {
	u := volumelog.PastDamage{Snapshots: map[uuid.UUID]string{}, Gaps: map[uuid.UUID]volumelog.LogGap{}}
	for _, d := range all {
		maps.Copy(u.Snapshots, d.Snapshots)
		maps.Copy(u.Gaps, d.Gaps)
	}
	return u
}

// recordPast forgets the damage of snapshots that are gone, and records any change in the bucket.
func (c *Checker) recordPast(ctx context.Context) {
	if !c.past.clone().Empty() {
		kept := map[uuid.UUID]bool{}
		for _, s := range c.host.Snapshots().All() {
			kept[s.ID] = true
		}
		c.past.change(func(d volumelog.PastDamage) {
			maps.DeleteFunc(d.Snapshots, func(id uuid.UUID, _ string) bool { return !kept[id] })
			maps.DeleteFunc(d.Gaps, func(id uuid.UUID, _ volumelog.LogGap) bool { return !kept[id] })
		})
	}
	if c.past.unrecorded() {
		c.tryRecordDamage(ctx)
	}
}
