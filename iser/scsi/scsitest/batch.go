package scsitest

import (
	"sync"

	"github.com/isergate/isergate/iser/scsi"
)

// Journal keeps submitted writes waiting until a test syncs them.
type Journal struct {
	mu      sync.Mutex
	waiting []func(reached bool)
	started int // of waiting
	starts  int
}

// HoldBatches makes submitted writes wait in a Journal. Call it before the first command.
func (m *Medium) HoldBatches() *Journal {
	m.journal = new(Journal)
	return m.journal
}

// Start implements scsi.Batch.
func (j *Journal) Start() {
	if j != nil {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.started = len(j.waiting)
		j.starts++
	}
}

// Started returns the number of waiting writes whose batch was started, and of all calls of Start.
func (j *Journal) Started() (writes, starts int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.started, j.starts
}

// Sync makes the waiting writes ready.
func (j *Journal) Sync(reached bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, ready := range j.waiting {
		ready(reached)
	}
	j.waiting, j.started = nil, 0
}

// Submit implements scsi.BatchLanding. The write takes effect in Commit.
func (l *landing) Submit(_ bool, ready func(reached bool)) scsi.Batch {
	j := l.m.journal
	switch {
	case j != nil:
		j.mu.Lock()
		defer j.mu.Unlock()
		j.waiting = append(j.waiting, ready)
	case l.m.holdsCommit:
		return nil
	default:
		ready(l.m.Before == nil) // which may wait
	}
	return j
}
