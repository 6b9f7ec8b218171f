package replicator

import (
	"bytes"
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/vfs"
)

// A replica is warm after a failover: from its journal if it saw the writes, and otherwise from the
// owner's working set.
func TestFailoverIsWarm(t *testing.T) {
	t.Run("from the owner", func(t *testing.T) { testFailoverIsWarm(t, 5) })
	t.Run("from the bucket", func(t *testing.T) { testFailoverIsWarm(t, 7) })
}

func testFailoverIsWarm(t *testing.T, level int) {
	inSimulatedTime(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(1, 0))
		f := newFleet(t, simulated, 3, 1)
		v := f.files[0]
		at := func(m *machine) *cache.Volume {
			x, _ := m.served.Load(v.config.ID)
			return x.(*cache.Volume)
		}
		owner := func() *machine {
			for _, m := range f.machines {
				if m.seat.id == f.council.state().Configuration(v.config.ID).Owner {
					return m
				}
			}
			panic("no owner")
		}
		wantWarm := func(when string) {
			t.Helper()
			for block := range v.blocks {
				if err := v.check(block); err != nil {
					t.Fatal(err)
				}
			}
			s := at(owner()).CacheStatus()
			t.Logf("%s: %d bytes hit, %d missed", when, s.HitBytes, s.MissBytes)
			if s.HitBytes == 0 || s.HitBytes < 9*s.MissBytes {
				t.Error("less than 90 % hits")
			}
		}
		f.until("all nodes are in sync", f.complete)
		for range 300 {
			if err := v.write(rng); err != nil {
				t.Fatal(err)
			}
		}
		f.until("no node has dirty data", func() bool {
			return !slices.ContainsFunc(f.machines, func(m *machine) bool { return at(m).Status().DirtyBytes > 0 })
		})
		f.until("all nodes cache the same", func() bool { // without this, fetched frames would produce hits too
			want := at(owner()).CacheStatus().ResidentBytes
			return !slices.ContainsFunc(f.machines, func(m *machine) bool { return at(m).CacheStatus().ResidentBytes != want })
		})
		first := owner()
		first.halt(rng)
		wantWarm("after a failover")
		wantWarm("read again")

		first.power = &power{disk: vfs.NewMem(), store: homemap.NewMem()}
		first.restart(f)
		f.council.successor.Store(&first.seat.id)
		for _, m := range f.machines {
			s, err := m.endpoint.Open(WarmProtocol)
			if err = cmp.Or(err, m.engine.RaiseFormatLevel(level)); err != nil {
				t.Fatal(err)
			}
			m.r.KeepWarm(s, m.engine.Volumes)
		}
		wantWarm("at the new format level")
		f.until("the replaced node has the hot set", func() bool {
			return f.complete() && first.r.Warmed(v.config.ID) && at(first).CacheStatus().ResidentBytes == at(owner()).CacheStatus().ResidentBytes
		})
		f.until("the volume is handed over", func() bool { return f.council.handOver(v.config.ID, first.seat.id) })
		wantWarm("on a node with a new disk")
	})
}

func (s *seat) Slow() map[uuid.UUID]string { return nil }

func (s *seat) Successor(uuid.UUID) uuid.UUID { return *cmp.Or(s.c.successor.Load(), &uuid.Nil) }

func FuzzHotList(f *testing.F) {
	f.Add([]byte{1, 0, 0, 0, 1, 0, 0, 0, 7, 0, 0, 0})
	f.Add([]byte{0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, wire []byte) {
		l, err := readHotList(bytes.NewReader(wire))
		if err != nil {
			return
		}
		var again bytes.Buffer
		if err := l.write(&again); err != nil || !bytes.HasPrefix(wire, again.Bytes()) {
			t.Errorf("%x is written as %x: %v", wire, again.Bytes(), err)
		}
	})
}
