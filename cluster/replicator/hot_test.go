package replicator

import (
	"log/slog"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/replication"
)

// marked is a journal that knows the newest mark.
type marked struct {
	nowhere
	mark uint64
	lsn  cache.LSN
}

func (m *marked) Stand(_ cache.Standing, mark uint64) error { m.mark = mark; return nil }
func (m *marked) Fence(_ uint64, lsn cache.LSN, mark uint64, _ bool) error {
	m.mark, m.lsn = mark, lsn
	return nil
}

// Journal, Bytes and the others make it a record, too.
func (m *marked) Journal(_ uint64, lsn cache.LSN, mark uint64, _ bool) (lead journal.Lead, err error) {
	m.mark, m.lsn = mark, lsn
	return lead, nil
}
func (*marked) Bytes() uint32  { return 4096 }
func (*marked) Digest() uint32 { return 1 }
func (*marked) Abandon()       {}

// owner returns a volume that this node serves, and two replicas that are in sync, without a network.
func owner(t testing.TB) (*Volume, *marked, []*conn, *round) {
	r := &Replicator{self: uuid.UUID{1}, log: slog.New(slog.DiscardHandler), volumes: map[uuid.UUID]*Volume{}, ctx: t.Context()}
	r.opt.Protocol.AskAgain = time.Second
	m, id := new(marked), uuid.UUID{9}
	v := newVolume(r, id, m, cache.Held{Standing: cache.Standing{Incarnation: [16]byte{1}}})
	x := &round{view: view{lease: cluster.Lease{From: time.Now(), Length: time.Hour}}}
	c := &meta.Configuration{Volume: id, Version: 1, Epoch: 1, Owner: r.self}
	var conns []*conn
	for i := byte(1); i <= 3; i++ {
		node := uuid.UUID{i}
		c.Replicas, c.InSync = append(c.Replicas, node), append(c.InSync, meta.Member{Node: node, Incarnation: uuid.UUID{i}})
		if i > 1 {
			p := &peer{id: node}
			k := &conn{r: r, peer: node, owner: true, ctx: t.Context()}
			k.wake.L = &k.mu
			p.conn.Store(k)
			x.peers, conns = append(x.peers, p), append(conns, k)
		}
	}
	x.state = &meta.State{Index: 1, Configurations: []*meta.Configuration{c}, Volumes: []*meta.Volume{{ID: id, Placement: c.Replicas}}}
	s := new(seat)
	s.lease.Store(&x.lease)
	r.cluster = s
	r.view.Store(&x.view)
	v.visit(x)
	v.Synced(m.mark)
	v.Synced(m.mark)
	for _, k := range conns {
		hello, ok := v.lane(k.peer, true).take()
		if !ok || hello.Kind != replication.Hello {
			t.Fatalf("no Hello, but %v", hello.Kind)
		}
		v.receive(k, &replication.Message{Kind: replication.Welcome, From: replication.NodeID(k.peer), Epoch: 1, Conn: hello.Conn, LSN: 1, Incarnation: replication.Incarnation{k.peer[0]}})
	}
	if v.Current() != nil {
		t.Fatal("the volume is not served")
	}
	return v, m, conns, x
}

// write takes one record through the volume, as it goes with a network and a journal.
func write(t testing.TB, v *Volume, m *marked, conns []*conn) {
	if err := v.Append(m); err != nil {
		t.Fatal(err)
	}
	v.Synced(m.mark)
	for _, k := range conns {
		if sent, _ := v.lanes[k.peer[0]-2].take(); sent.Kind == replication.Append {
			v.receive(k, &replication.Message{Kind: replication.Ack, From: replication.NodeID(k.peer), Epoch: 1, Conn: sent.Conn, LSN: sent.Last})
		}
		k.queue = k.queue[:0]
	}
	if v.committed != replication.LSN(m.lsn) {
		t.Fatalf("LSN %d is committed, not %d", v.committed, m.lsn)
	}
}

// TestAllocations: a write allocates nothing, but for the log that grows.
func TestAllocations(t *testing.T) {
	v, m, conns, x := owner(t)
	if n := testing.AllocsPerRun(5000, func() { write(t, v, m, conns) }); n != 0 {
		t.Errorf("%v allocations for a write", n)
	}
	if n := testing.AllocsPerRun(1000, func() { v.visit(x) }); n != 0 {
		t.Errorf("%v allocations for a look at an idle volume", n)
	}
}

// BenchmarkAppend is what a write costs beside journal and network, its acknowledgements included.
func BenchmarkAppend(b *testing.B) {
	v, m, conns, _ := owner(b)
	b.ReportAllocs()
	for n := 0; b.Loop(); n++ {
		if write(b, v, m, conns); n%10000 == 0 {
			v.Release(m.lsn)
		}
	}
}
