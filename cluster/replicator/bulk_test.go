package replicator

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cluster/replication"
)

// owner returns the store that serves a volume, once there is one.
func (w *world) owner(volume int) (owner *store) {
	w.until("the volume is served", func() bool {
		for _, n := range w.nodes {
			if all := n.running(); all != nil && all[volume].volume.Current() == nil {
				owner = all[volume]
			}
		}
		return owner != nil
	})
	return owner
}

// append writes a record, and waits out a lapse of the lease.
func (s *store) append(bytes int) {
	e := s.entry(journal.Record{Kind: journal.KindData, PayloadBytes: uint32(bytes), Length: uint64(bytes)}, make([]byte, bytes))
	s.n.w.until("a write is accepted", func() bool { return s.volume.Append(e) == nil })
}

// bulkConns returns the contexts of the node's bulk connections.
func (n *node) bulkConns() (all []context.Context) {
	n.r.mu.RLock()
	defer n.r.mu.RUnlock()
	for c := range n.r.conns {
		if c.isBulk {
			all = append(all, c.ctx)
		}
	}
	return all
}

// Three volumes have 6 MiB each for a replica that reads nothing, and then a fourth has 4 KiB. The
// replica must get to that write without reading from the bulk connection.
func TestSmallWriteOvertakesBulk(t *testing.T) {
	const neighbours, backlog = 3, 6 << 20
	for name, c := range map[string]struct {
		record  int
		catchUp bool
		allowed int64
	}{
		"large writes": {1 << 20, false, 0},
		"small writes": {16 << 10, false, neighbours * bulkBytes},
		"catch-up":     {128 << 10, true, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inSimulatedTime(t, func(t *testing.T) {
				w := newWorld(t, simulated, 2, 2*(neighbours+1), replication.Options{SlowAfter: patience, AskAgain: 100 * time.Millisecond})
				owner, replica := w.nodes[0], w.nodes[1] // of the even volumes
				w.until("all is in sync", func() bool { return w.complete() && w.same() })
				connected := func() bool {
					owner.r.mu.RLock()
					defer owner.r.mu.RUnlock()
					for c := range owner.r.conns {
						if c.bulk.Load() != nil {
							return len(replica.bulkConns()) == 2
						}
					}
					return false
				}
				w.until("the bulk connections are up", connected)

				small, bulk := w.owner(0), replica.bulkConns()
				var ahead atomic.Int64
				var arrived atomic.Bool
				queued, counted := make(chan struct{}), make(chan struct{})
				replica.receiving.Store(new(func(ctx context.Context, s *store, rec *journal.Record) {
					gate := queued
					if slices.Contains(bulk, ctx) {
						gate = counted
					}
					select {
					case <-gate:
					case <-ctx.Done():
					}
					if s.truth == small.truth {
						arrived.Store(true)
					} else if !arrived.Load() {
						ahead.Add(int64(rec.PayloadBytes))
					}
				}))
				for i := 1; i <= neighbours; i++ {
					s, copied := w.owner(2*i), replica.running()[2*i].volume
					if c.catchUp { // the owner streams nothing until the replica answers its Hello
						copied.mu.Lock()
						s.volume.mu.Lock()
						s.volume.node.Connected(replication.NodeID(replica.seat.id))
						s.volume.mu.Unlock()
					}
					for range backlog / c.record {
						s.append(c.record)
					}
					if c.catchUp {
						copied.mu.Unlock()
						w.until("the catch-up has begun", func() bool { return s.volume.Progress()[0].Streaming })
					}
				}
				before := small.truth.count()
				small.append(4096)
				close(queued)
				w.until("the small write is committed", func() bool { return small.truth.count() > before })
				if n := ahead.Load(); n > c.allowed {
					t.Errorf("%d bytes were ahead of the small write, want at most %d", n, c.allowed)
				}
				close(counted)
				w.until("the backlog is replicated", w.same)
			})
		})
	}
}

func TestOlderNodeGetsBulkOnOneConnection(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		w := newWorld(t, simulated, 2, 2, replication.Options{SlowAfter: patience, AskAgain: 100 * time.Millisecond})
		w.until("all is in sync", w.complete)
		older := w.nodes[1]
		older.stop()
		older.older = true
		older.start()
		for i, v := range w.volumes {
			s := w.owner(i)
			before := v.count()
			s.append(1 << 20)
			w.until("the write is committed", func() bool { return v.count() > before && w.same() })
		}
	})
}
