package replicator

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/meta"
)

// behind is a volume of three nodes whose owner has acknowledged writes that no other node has: they are not reached any more.
type behind struct {
	*fleet
	v          *file
	owner      *machine
	volume     *cache.Volume // at the owner
	generation uint64
}

func newBehind(t *testing.T, p cache.Policy) *behind {
	f := newFleet(t, simulated, 3, 1)
	b := &behind{fleet: f, v: f.files[0]}
	rng := rand.New(rand.NewPCG(1, 0))
	f.council.update(func(s *meta.State) {
		d := *s.Volume(b.v.config.ID)
		d.Policy = p
		meta.Put(&s.Volumes, &d)
	})
	for _, m := range f.machines {
		b.at(m, func(x *cache.Volume) error { return x.SetPolicy(p, 0, false) })
	}
	f.until("all nodes are in sync", f.complete)
	if err := b.v.write(rng); err != nil {
		t.Fatal(err)
	}
	c := f.council.state().Configuration(b.v.config.ID)
	b.owner = f.machines[slices.IndexFunc(f.machines, func(m *machine) bool { return m.seat.id == c.Owner })]
	b.at(b.owner, func(x *cache.Volume) error { b.volume, b.generation = x, x.Status().Generation; return nil })
	b.reach(b.owner.i)
	f.breakConns(func(from, to int) bool { return from == b.owner.i || to == b.owner.i })
	for range 5 {
		if err := b.v.write(rng); err != nil {
			t.Fatal(err)
		}
	}
	return b
}

func (b *behind) at(m *machine, do func(*cache.Volume) error) {
	b.Helper()
	x, _ := m.served.Load(b.v.config.ID)
	if err := do(x.(*cache.Volume)); err != nil {
		b.Fatal(err)
	}
}

// reach cuts a node off; -1: none.
func (b *behind) reach(not int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.cut = not
}

// lost counts the blocks that do not have what was acknowledged last.
func (b *behind) lost() (n int) {
	b.Helper()
	for block := range b.v.blocks {
		want := b.v.blocks[block][0]
		b.v.blocks[block] = append(b.v.blocks[block], 0)
		if err := b.v.check(block); err != nil {
			b.Fatal(err)
		}
		if b.v.blocks[block][0] != want {
			n++
		}
	}
	return n
}

// takenOver has another node go on without what the owner alone had, and checks that it says so.
func (b *behind) takenOver() {
	b.Helper()
	b.owner.halt(rand.New(rand.NewPCG(2, 0)))
	b.reach(-1)
	lost, generation := b.lost(), uint64(0)
	if err := b.v.anywhere(func(x *cache.Volume) error {
		generation = x.Status().Generation
		return x.Wait(b.Context(), cache.Quorum)
	}); err != nil {
		b.Fatal(err)
	}
	if lost == 0 || generation == b.generation {
		b.Errorf("%d acknowledged writes are gone, and the generation is %d, after %d", lost, generation, b.generation)
	}
}

// Where the policy is to degrade, an owner that dies may have acknowledged what nobody else has.
func TestDegradedOwnerDies(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		newBehind(t, cache.Policy{Ack: cache.Quorum, Flush: cache.Quorum, OnUnmet: cache.Degrade}).takenOver()
	})
}

// A policy is raised when what was acknowledged below it is there too, and not before: the next owner would have nothing to report.
func TestRaisedPolicy(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		b := newBehind(t, cache.Policy{Ack: cache.Local, Flush: cache.Quorum})
		for range 2 { // who asks again is not told otherwise
			if err := b.volume.SetPolicy(cache.ClusterPolicy, 0, false); err == nil {
				t.Error("it is raised")
			}
		}
		b.takenOver()
	})
}

// An owner that is to hand a volume over keeps it while it alone has what was acknowledged.
func TestHandOverBehind(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		b := newBehind(t, cache.Policy{Ack: cache.Local, Flush: cache.Quorum})
		id, heir := b.v.config.ID, b.machines[(b.owner.i+1)%3].seat.id
		for end := time.Now().Add(time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
			if b.council.handOver(id, heir) {
				t.Fatal("it was handed over")
			}
		}
		b.reach(-1)
		b.until("it is handed over", func() bool { return b.council.handOver(id, heir) })
		b.until("all nodes are in sync", b.complete)
		if n := b.lost(); n > 0 {
			t.Errorf("%d acknowledged writes are gone", n)
		}
	})
}

// An orderly handover of a volume of which everything is in sync, as by a drain: the policy is quorum, and would degrade if it had to.
func TestOrderlyHandOver(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		p := cache.Policy{Ack: cache.Quorum, Flush: cache.Quorum, OnUnmet: cache.Degrade}
		f := newFleet(t, simulated, 3, 1)
		v, rng := f.files[0], rand.New(rand.NewPCG(1, 0))
		f.council.update(func(s *meta.State) {
			d := *s.Volume(v.config.ID)
			d.Policy = p
			meta.Put(&s.Volumes, &d)
		})
		for _, m := range f.machines {
			x, _ := m.served.Load(v.config.ID)
			if err := x.(*cache.Volume).SetPolicy(p, 0, false); err != nil {
				t.Fatal(err)
			}
		}
		f.until("all nodes are in sync", f.complete)
		if err := v.write(rng); err != nil {
			t.Fatal(err)
		}
		id := v.config.ID
		c := f.council.state().Configuration(id)
		owner := slices.IndexFunc(f.machines, func(m *machine) bool { return m.seat.id == c.Owner })
		x, _ := f.machines[owner].served.Load(id)
		flush := func() error { // also past a moment without a lease
			return v.anywhere(func(x *cache.Volume) error { return x.Flush(t.Context()) })
		}
		if err := flush(); err != nil && !errors.Is(err, cache.ErrLostWrites) {
			t.Fatal(err)
		}
		before := x.(*cache.Volume).Status()
		heir := f.machines[(owner+1)%3]
		f.until("it is handed over", func() bool { return f.council.handOver(id, heir.seat.id) })
		y, _ := heir.served.Load(id)
		f.until("it is served", func() bool { return y.(*cache.Volume).Status().State == cache.StateAvailable })
		if err := flush(); err != nil {
			t.Errorf("the first flush after an orderly handover: %v; generation %d, after %d", err, y.(*cache.Volume).Status().Generation, before.Generation)
		}
	})
}

// A volume that degrades is behind its quorum. Its dirty budget is changed, and nothing else.
func TestBudgetWhileDegraded(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		p := cache.Policy{Ack: cache.Quorum, Flush: cache.Quorum, OnUnmet: cache.Degrade}
		b := newBehind(t, p)
		at := time.Now()
		if err := b.volume.SetPolicy(p, 32<<20, false); err != nil {
			t.Errorf("after %s: %v", time.Since(at), err)
		}
	})
}
