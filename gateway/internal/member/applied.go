package member

import (
	"context"
	"sync"
	"time"
)

// applied is the Raft index up to which the volumes and targets reflect the cluster's state.
type applied struct {
	mu    sync.Mutex
	index uint64
	moved chan struct{} // closed when index grows; nil while nobody waits
}

func (a *applied) advance(index uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.index = index
	if a.moved != nil {
		close(a.moved)
		a.moved = nil
	}
}

// await reports whether index was applied before ctx ended.
func (a *applied) await(ctx context.Context, index uint64) bool {
	for {
		a.mu.Lock()
		if a.index >= index {
			a.mu.Unlock()
			return true
		}
		if a.moved == nil {
			a.moved = make(chan struct{})
		}
		moved := a.moved
		a.mu.Unlock()
		select {
		case <-moved:
		case <-ctx.Done():
			return false
		}
	}
}

// CatchUp implements api.View. It waits for a leader only while the node's lease holds, which
// outlasts an election.
func (m *Member) CatchUp(ctx context.Context) bool {
	for ctx.Err() == nil && !m.Expelled() {
		left := m.Raft.Lease().Left(time.Now())
		if left <= 0 {
			break
		}
		attempt, cancel := context.WithTimeout(ctx, left)
		s, err := m.Raft.Current(attempt)
		done, timedOut := err == nil && m.applied.await(attempt, s.Index), attempt.Err() != nil
		cancel()
		if done || err == nil || !timedOut {
			return done
		}
	}
	return false
}
