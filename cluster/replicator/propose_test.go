package replicator

import (
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/replication"
)

// The entries are the lease's expiry, the takeover, and up to two batches of each survivor: one for
// its own volumes, and one for those that it takes over.
func TestTakeoverNeedsFewEntries(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		for _, volumes := range []int{100, 4096} {
			if volumes > 100 && testing.Short() {
				break
			}
			w := newWorld(t, simulated, 3, volumes, replication.Options{SlowAfter: patience, AskAgain: 5 * time.Second})
			w.until("all volumes have three replicas", w.complete)
			w.checkIdleCost()
			if n := w.killAndCount(0); n > 6 {
				t.Errorf("the takeover of %d volumes took %d log entries", volumes, n)
			} else {
				t.Logf("%d volumes: %d entries", volumes, n)
			}
			for _, n := range w.nodes {
				n.stop()
			}
		}
	})
}

// The state machine refuses a batch below level 4, so these changes must have been sent one by one.
func TestNoBatchBelowLevel4(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		w := newWorldAt(t, simulated, meta.LevelFormat3, 3, 12, testProtocol)
		w.until("all volumes have three replicas", w.complete)
		if n := w.killAndCount(0); n < 12 || w.council.batches.Load() > 0 {
			t.Errorf("%d entries, of which %d are batches", n, w.council.batches.Load())
		}
	})
}

// killAndCount stops a node, and counts the log entries until the others serve everything without it.
func (w *world) killAndCount(dead int) int64 {
	before, id := w.council.entries.Load(), w.nodes[dead].seat.id
	w.nodes[dead].address.Store(nil) // another test may get its port
	w.nodes[dead].stop()
	w.until("the survivors serve all volumes", func() bool {
		s := w.council.state()
		for i, v := range w.volumes {
			c := s.Configuration(v.id)
			if slices.ContainsFunc(c.InSync, func(m meta.Member) bool { return m.Node == id }) ||
				!slices.ContainsFunc(w.nodes, func(n *node) bool { return n.running() != nil && n.running()[i].volume.Current() == nil }) {
				time.Sleep(20 * time.Millisecond)
				return false
			}
		}
		return true
	})
	return w.council.entries.Load() - before
}

func TestLargestBatchIsOneCommand(t *testing.T) {
	var b meta.Batch
	for range 4096 {
		b.Reconfigure = append(b.Reconfigure, meta.Reconfigure{Version: 1 << 63, Compared: true, InSync: make([]meta.Member, maxBatchMembers/4096)})
	}
	b.Reconfigure = append(b.Reconfigure, b.Reconfigure[0])
	if _, err := (&meta.Command{ID: uuid.New(), Batch: &b}).Encode(); err != nil {
		t.Error(err)
	}
}
