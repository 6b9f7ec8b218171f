package replicator

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/replication"
)

// handOver asks for another owner, again if the wish was lost: the owner may have begun a new epoch, or the other node may not have been in sync. It returns true when that node is the owner.
func (c *council) handOver(volume, to uuid.UUID) bool {
	now := c.state().Configuration(volume)
	if now.Owner != to && now.Wanted != to {
		_ = c.do(uuid.Nil, meta.Command{HandOver: &meta.HandOver{Moves: []meta.Move{{Volume: volume, Version: now.Version, Owner: to}}}})
	}
	return now.Owner == to
}

// alone checks that nobody but the owner answers reads.
func (v *truth) alone() {
	c := v.w.council.state().Configuration(v.id)
	for _, n := range v.w.nodes {
		if n.seat.id != c.Owner && n.running()[v.i].volume.Current() == nil && v.w.council.state().Configuration(v.id).Epoch == c.Epoch {
			v.w.Errorf("node %d answers reads of volume %d in epoch %d, and does not own it", n.i, v.i, c.Epoch)
		}
	}
}

// TestHandOver has volumes go from node to node while clients write, as the cluster wants, and then has one node after the other retire and restart. No lease runs out meanwhile: nobody but the owner can give a volume
// away. The stores check at each takeover that nothing is lost.
func TestHandOver(t *testing.T) { withFaults(t, testHandOver) }

func testHandOver(t *testing.T, mode timing) {
	w := newWorld(t, mode, 3, 3, replication.Options{Window: testProtocol.Window, SlowAfter: time.Second, ReturnAfter: testProtocol.ReturnAfter})
	stop := make(chan struct{})
	var clients sync.WaitGroup
	for _, v := range w.volumes {
		clients.Go(func() { v.write(stop) })
	}
	defer clients.Wait()
	defer close(stop)
	began, longest := time.Now(), time.Duration(0)
	served := func() { // a write to each volume from now on
		for _, v := range w.volumes {
			n := v.count()
			w.until("writes are acknowledged", func() bool { return v.count() > n })
		}
		longest = max(longest, time.Since(began))
	}
	w.until("all nodes are in sync", w.complete)
	for round := range 6 {
		began = time.Now()
		w.until("all volumes are handed over", func() bool {
			all := true
			for i, v := range w.volumes {
				all = w.council.handOver(v.id, w.nodes[(i+round)%3].seat.id) && all
				v.alone()
			}
			return all
		})
		served()
	}
	t.Logf("6 times 3 volumes: all were handed over and written to again within %v", longest)
	longest = 0
	for _, n := range w.nodes {
		began = time.Now()
		w.until("a node has no volume any more", func() bool { // one that nobody else could have at the moment stays
			ctx, cancel := context.WithTimeout(context.Background(), patience)
			defer cancel()
			if n.r.Retire(ctx); ctx.Err() != nil {
				t.Errorf("node %d waits for other owners in vain", n.i)
			}
			return w.council.state().Owned()[n.seat.id] == 0
		})
		n.stop()
		served()
		n.start()
		w.until("all nodes are in sync", w.complete)
	}
	t.Logf("3 restarts: all volumes were written to again within %v", longest)
}
