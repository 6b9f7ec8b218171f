package gc

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// compete has the claims take slots for a second each, for a minute, and counts them.
func compete(p *pool, claims ...*claim) []int {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	counts := make([]int, len(claims))
	var running sync.WaitGroup
	var taken atomic.Int64 // no two slots end together, so a claim is back in line before the next
	for i, c := range claims {
		running.Go(func() {
			for ctx.Err() == nil {
				kind, err := p.take(ctx, c)
				if err != nil {
					return
				}
				counts[i]++
				hold := time.Second + time.Duration(taken.Add(1))
				running.Go(func() {
					time.Sleep(hold)
					p.give(c, kind)
				})
			}
		})
	}
	running.Wait()
	return counts
}

func TestPoolServesTheWorstFirstAndStarvesNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool(8)
		var claims []*claim
		for i := range 20 {
			claims = append(claims, &claim{urgency: float64(i)})
		}
		counts := compete(p, claims...)
		if slices.Min(counts) < 10 || counts[19] < 2*60 || counts[19] > 4*61 || slices.Max(counts[:15]) > 20 {
			t.Errorf("objects in a minute, by rising urgency: %v", counts)
		}
		if fresh := newPool(8); p.free != fresh.free || len(p.waiting) > 0 {
			t.Errorf("afterwards %v slots are free, and %d claims wait", p.free, len(p.waiting))
		}
	})
}

func TestPoolOutlastsStalledVolumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool(8)
		stall := func(volumes int) {
			for range volumes {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				for c := (&claim{urgency: 9}); ctx.Err() == nil; {
					_, _ = p.take(ctx, c) // until it gets no more
				}
				cancel()
			}
		}
		if stall(3); compete(p, &claim{urgency: 1})[0] < 59 {
			t.Error("three stalled volumes hold up compaction")
		}
		if stall(10); compete(p, &claim{requested: true})[0] < 59 {
			t.Error("stalled compactions hold up a repair")
		}
	})
}
