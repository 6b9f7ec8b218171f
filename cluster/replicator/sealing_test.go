package replicator

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cluster/internal/sealed"
	"github.com/isergate/isergate/cluster/replication"
)

// sealedConns returns how many of the node's connections are written with package sealed.
func (n *node) sealedConns() (count int) {
	n.r.mu.RLock()
	defer n.r.mu.RUnlock()
	for c := range n.r.conns {
		if c.pen.TryLock() {
			if _, ok := c.w.(*sealed.Writer); ok {
				count++
			}
			c.pen.Unlock()
		}
	}
	return count
}

func TestBulkRecordsAreSealed(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		w := newWorld(t, simulated, 2, 1, replication.Options{SlowAfter: patience})
		owner, replica := w.nodes[0], w.nodes[1]
		w.until("all is in sync", func() bool { return w.complete() && w.same() })
		w.until("each node seals one connection", func() bool { return owner.sealedConns() == 1 && replica.sealedConns() == 1 })

		// The failure detector must hear a peer of which only bulk data arrives.
		var heard []bool
		done := make(chan struct{})
		replica.receiving.Store(new(func(context.Context, *store, *journal.Record) {
			heard = append(heard, replica.endpoint.Heard(owner.seat.id))
			if len(heard) == 3 {
				close(done)
			}
		}))
		s, before := w.owner(0), w.volumes[0].count()
		for range 3 {
			s.append(1 << 20)
		}
		<-done
		w.until("the writes are committed", func() bool { return w.volumes[0].count() == before+3 && w.same() })
		if !heard[1] || !heard[2] {
			t.Errorf("the owner was heard before each record: %v", heard)
		}
	})
}

// An older replica does not offer featureCanSeal.
func TestOlderReplicaGetsTLSRecords(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		w := newWorld(t, simulated, 2, 1, replication.Options{SlowAfter: patience})
		older := w.nodes[1]
		older.stop()
		older.older = true
		older.start()
		bulk, err := older.endpoint.Open(BulkProtocol)
		if err != nil {
			t.Fatal(err)
		}
		c, err := bulk.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		var frame [headerBytes]byte
		putHeader(frame[:], [16]byte{featureQuery}, &replication.Message{Kind: ping}, 0)
		if _, err := c.Write(frame[:]); err != nil {
			t.Fatal(err)
		}
		w.until("all is in sync", func() bool { return w.complete() && w.same() })
		time.Sleep(time.Second)
		w.owner(0).append(1 << 20)
		for m := new(replication.Message); m.Kind != replication.Append; {
			if _, err := io.ReadFull(c, frame[:]); err != nil {
				t.Fatal(err)
			}
			features, _, err := header(frame[:], m)
			if err != nil || m.Kind == ping && features[0]&featureSealed != 0 {
				t.Fatalf("%v with features %b: %v", m.Kind, features[0], err)
			}
		}
		if _, err := io.CopyN(io.Discard, c, recordBytes+1<<20); err != nil {
			t.Fatal(err)
		}
	})
}
