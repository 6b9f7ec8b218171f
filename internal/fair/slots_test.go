package fair

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// rates runs workers that each hold a slot for 10 ms at a time, and counts their turns by flow.
func rates(t *testing.T, slots int, workers map[Flow]int) map[Flow]int {
	turns := map[Flow]int{}
	synctest.Test(t, func(t *testing.T) {
		s := NewSlots(slots)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		var mu sync.Mutex
		var all sync.WaitGroup
		for f, n := range workers {
			for range n {
				all.Go(func() {
					for ctx.Err() == nil && s.Acquire(ctx, f) == nil {
						time.Sleep(10 * time.Millisecond)
						s.Release(f)
						mu.Lock()
						turns[f]++
						mu.Unlock()
					}
				})
			}
		}
		all.Wait()
	})
	return turns
}

func TestShares(t *testing.T) {
	a, b, read := Flow{Volume: [16]byte{1}}, Flow{Volume: [16]byte{2}}, Flow{Volume: [16]byte{3}, Urgent: true}
	for name, c := range map[string]struct {
		slots   int
		workers map[Flow]int
		want    map[Flow]int // slots, on average
	}{
		"one flow takes all":          {8, map[Flow]int{a: 100}, map[Flow]int{a: 8}},
		"a long queue gains nothing":  {8, map[Flow]int{a: 100, b: 10}, map[Flow]int{a: 4, b: 4}},
		"background keeps a quarter":  {8, map[Flow]int{a: 100, read: 100}, map[Flow]int{a: 2, read: 6}},
		"urgent flows alone take all": {8, map[Flow]int{read: 100}, map[Flow]int{read: 8}},
	} {
		got := rates(t, c.slots, c.workers)
		for f, want := range c.want {
			if n := got[f]; n < want*990 || n > want*1010 {
				t.Errorf("%s: flow %d had %d turns, want %d", name, f.Volume[0], n, want*1000)
			}
		}
	}
	if got := rates(t, 1, map[Flow]int{a: 100, b: 2}); got[b] < 495 || got[a] < 495 {
		t.Errorf("one slot is not taken in turns: %d and %d", got[a], got[b])
	}
}

func TestCancelledWaitersLoseNoSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewSlots(4)
		if err := s.Acquire(t.Context(), Flow{}); err != nil {
			t.Fatal(err)
		}
		s.Retire(Flow{})
		var inside, most atomic.Int32
		var all sync.WaitGroup
		for seed := range uint64(20) {
			all.Go(func() {
				r := rand.New(rand.NewPCG(seed, 0))
				for range 200 {
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(r.IntN(4))*time.Millisecond)
					_ = s.Do(WithFlow(ctx, Flow{[16]byte{byte(r.IntN(5))}, r.IntN(2) == 0}), func() error {
						if n := inside.Add(1); n >= 3 {
							most.Or(1 << n)
						}
						time.Sleep(time.Millisecond)
						inside.Add(-1)
						return nil
					})
					cancel()
				}
			})
		}
		all.Wait()
		if most.Load() != 1<<3 || s.Held() != 0 || len(s.flows) != 0 {
			t.Errorf("occupancies %b, %d slots held, %d flows left", most.Load(), s.Held(), len(s.flows))
		}
	})
}
