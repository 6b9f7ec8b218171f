package fair

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestSpareProcessorsFollowBackgroundWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var spare atomic.Int64
		ctx, cancel := context.WithCancel(t.Context())
		go whileBusy(ctx, func() { spare.Add(1) }, func() { spare.Add(-1) })
		time.Sleep(spareCheck / 2)
		var got []int64
		for _, n := range []int64{busyYields - 1, busyYields, 0, busyYields, 0, 0, 0, busyYields} {
			yields.Store(n)
			time.Sleep(spareCheck)
			got = append(got, spare.Load())
		}
		cancel()
		synctest.Wait()
		if want := []int64{0, 1, 1, 1, 1, 0, 0, 1}; !slices.Equal(got, want) || spare.Load() != 0 {
			t.Errorf("got %v and then %d, want %v and then 0", got, spare.Load(), want)
		}
	})
}
