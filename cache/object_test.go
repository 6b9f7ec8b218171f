package cache

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestEncodingBuffersCountAgainstTheBuilders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const object, arena = 2 << 20, 16 << 20
		r := newTierRig(t, 16<<20, func(o *Options) {
			withFormat3(testRing())(o)
			o.MaxObjectBytes, o.ArenaBytes, o.DestageParallel = object, arena, 8
			o.JournalBytes, o.DirtyBudget = 32<<20, 32<<20
		})
		r.v.SetCompression(false)
		time.Sleep(time.Second) // it attaches
		r.w.setFault(func(op string) error {
			if op == "put" {
				time.Sleep(time.Second)
			}
			return nil
		})
		r.fill(0)
		if n := len(r.v.outlet.idle); n*2*object != arena/2 {
			t.Errorf("%d builders keep two buffers each", n)
		}
	})
}
