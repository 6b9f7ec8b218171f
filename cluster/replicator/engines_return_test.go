package replicator

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
)

// A node loses power or its network while 2 % of a volume change. It then serves the rest from its cache.
func TestReturningNodeKeepsItsCache(t *testing.T) {
	type absence struct{ owner, collected, cutOff bool }
	for _, c := range []absence{{}, {collected: true}, {owner: true}, {owner: true, collected: true}, {true, true, true}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			inSimulatedTime(t, func(t *testing.T) {
				rng := rand.New(rand.NewPCG(1, 0))
				f := newFleet(t, simulated, 3, 1, func(o *cache.Options) {
					o.FormatLevel, o.ReadCacheBytes, o.MaxObjectAge, o.Collection.Manual = 6, 16<<20, time.Second, true
				})
				v := f.files[0]
				must := func(err error) {
					t.Helper()
					if err != nil {
						t.Fatal(err)
					}
				}
				upload := func(blocks int) {
					for block := range blocks {
						must(v.writeBlock(rng, block))
					}
					must(v.anywhere(func(x *cache.Volume) error { return x.Wait(t.Context(), cache.Object) }))
				}
				f.until("all nodes are in sync", f.complete)
				upload(fileBlocks)
				time.Sleep(15 * time.Second) // the cache's index is synced
				owner := f.council.state().Configuration(v.config.ID).Owner
				m := f.machines[slices.IndexFunc(f.machines, func(m *machine) bool { return (m.seat.id == owner) == c.owner })]
				volume := func() *cache.Volume {
					x, _ := m.served.Load(v.config.ID)
					return x.(*cache.Volume)
				}

				if c.cutOff { // it journals a write that nobody else gets
					f.cutOff(m)
					l, err := volume().Reserve(t.Context(), 0, 4096)
					must(err)
					fill(2, l.Buffers())
					if l.Commit(t.Context(), false) == nil {
						t.Fatal("a write was acknowledged without a quorum")
					}
				}
				m.halt(rng)
				f.cutOff(nil)
				const changed = fileBlocks / 50
				upload(changed)
				upload(changed)
				if c.collected {
					must(v.anywhere(func(x *cache.Volume) error {
						_, err := x.Collect(t.Context(), cache.CollectOptions{Defragment: cache.DefragmentAll})
						return err
					}))
				}
				m.restart(f)
				f.until("all nodes are in sync", f.complete)
				kept := volume().CacheStatus().ResidentBytes
				f.until("the volume is handed over", func() bool { return f.council.handOver(v.config.ID, m.seat.id) })
				for block := range fileBlocks {
					must(v.check(block))
				}
				if s := volume().CacheStatus(); kept != (fileBlocks-changed)*4096 || s.HitBytes < kept {
					t.Errorf("%d of %d bytes were kept: %+v", kept, fileBlocks*4096, s)
				}
			})
		})
	}
}
