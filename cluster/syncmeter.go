package cluster

import (
	"slices"
	"sync"
	"time"
)

// slowSyncMemory is how long slow syncs count once only fast ones follow.
const slowSyncMemory = 2 * time.Second

// A disk is steadily slow if half of its last few operations were. Fewer slow ones are stalls.
const (
	steadyWindow = 6
	steadySlow   = steadyWindow / 2
)

// syncMeter measures the syncs of one disk. Its methods may be called concurrently.
type syncMeter struct {
	mu      sync.Mutex
	samples [8]syncSample // newest first
	running []*diskOperation
	// separate is like samples, but has one for operations that overlapped: one stall delays them all.
	separate [steadyWindow]syncSample
}

type syncSample struct {
	perSync time.Duration
	ended   time.Time
}

type diskOperation struct {
	began time.Time
	syncs time.Duration
}

func (o *diskOperation) perSync() time.Duration { return time.Since(o.began) / o.syncs }

// measure times an operation that consists of so many syncs.
func (s *syncMeter) measure(syncs time.Duration, operation func() error) error {
	o := &diskOperation{time.Now(), syncs}
	s.mu.Lock()
	s.running = append(s.running, o)
	s.mu.Unlock()
	err := operation()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = slices.DeleteFunc(s.running, func(x *diskOperation) bool { return x == o })
	copy(s.samples[1:], s.samples[:])
	s.samples[0] = syncSample{o.perSync(), time.Now()}
	latest := s.samples[0]
	if s.overlapsLocked(o) {
		latest.perSync = max(latest.perSync, s.separate[0].perSync)
	} else {
		copy(s.separate[1:], s.separate[:])
	}
	s.separate[0] = latest
	return err
}

// overlapsLocked reports whether another operation has ended since o began.
func (s *syncMeter) overlapsLocked(o *diskOperation) bool { return o.began.Before(s.separate[0].ended) }

// estimate returns how long a sync takes. It rises while a sync is still in progress. It forgets
// a single slow sync as soon as a fast one follows, and several after slowSyncMemory.
func (s *syncMeter) estimate() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	var recent time.Duration
	var sorted [len(s.samples)]time.Duration
	for i, x := range s.samples {
		sorted[i] = x.perSync
		if time.Since(x.ended) < slowSyncMemory {
			recent = max(recent, x.perSync)
		}
	}
	slices.Sort(sorted[:])
	return max(s.samples[0].perSync, min(recent, sorted[len(sorted)-2]), s.runningLocked())
}

// steady is estimate without stalls: it returns no more than steadySlow of the last operations have
// taken. One of them may be in progress.
func (s *syncMeter) steady() time.Duration {
	estimate := s.estimate()
	s.mu.Lock()
	defer s.mu.Unlock()
	var sorted [steadyWindow + 1]time.Duration
	for i, x := range s.separate {
		sorted[i] = x.perSync
	}
	for _, o := range s.running {
		if !s.overlapsLocked(o) {
			sorted[steadyWindow] = max(sorted[steadyWindow], o.perSync())
		}
	}
	slices.Sort(sorted[:])
	return min(estimate, sorted[len(sorted)-steadySlow])
}

// sustained returns a time that the last two operations have both exceeded. One of them may be in progress.
func (s *syncMeter) sustained() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return min(s.samples[0].perSync, max(s.samples[1].perSync, s.runningLocked()))
}

func (s *syncMeter) runningLocked() (perSync time.Duration) {
	for _, o := range s.running {
		perSync = max(perSync, o.perSync())
	}
	return perSync
}

// idleFor reports whether no operation has run for so long.
func (s *syncMeter) idleFor(d time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.running) == 0 && time.Since(s.samples[0].ended) >= d
}
