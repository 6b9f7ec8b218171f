package cache

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// prefetched waits for the running prefetch to end.
func (r *tierRig) prefetched() PrefetchStatus {
	for r.v.CacheStatus().Prefetch.Running {
		time.Sleep(roundTrip)
	}
	return r.v.CacheStatus().Prefetch
}

func TestPrefetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 4 << 20
		r := newTierRig(t, size, nil)
		r.fill(20)
		r.chill()
		succeed(t, r.v.StartPrefetch())
		synctest.Wait()
		if s := r.v.CacheStatus().Prefetch; !s.Running || s.TotalBytes != size || s.DoneBytes != 0 {
			t.Errorf("at the start: %+v", s)
		}
		r.v.CancelPrefetch()
		time.Sleep(time.Second)
		if s := r.v.CacheStatus(); s.Prefetch.Error != "cancelled" || s.ResidentBytes != 0 {
			t.Errorf("after cancelling: %+v", s)
		}
		for _, fetched := range []int64{size, 0} {
			succeed(t, r.v.StartPrefetch())
			if s := r.prefetched(); s.Error != "" || s.DoneBytes != size || s.FetchedBytes != fetched {
				t.Errorf("want %d bytes fetched: %+v", fetched, s)
			}
		}
		r.flood()
		r.wantLocal("after a prefetch")

		r.chill()
		key := volumelog.LogKey(r.v.id, volumelog.Position{Epoch: 1, Seq: 2})
		succeed(t, r.w.bucket.Delete(t.Context(), key))
		succeed(t, r.v.StartPrefetch())
		if s := r.prefetched(); !strings.Contains(s.Error, key) || r.v.CacheStatus().ResidentBytes < size-1<<20 {
			t.Errorf("with an object missing: %+v", r.v.CacheStatus())
		}
	})
}

func TestPrefetchThatDoesNotFit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTierRig(t, 4<<20, func(o *Options) { o.ReadCacheBytes = 3 << 20 })
		r.fill(0)
		succeed(t, r.v.StartPrefetch())
		if s := r.prefetched(); !strings.Contains(s.Error, "needs 4 MiB") || r.bucket.gets.Load() != 0 {
			t.Errorf("%+v, %d GETs", s, r.bucket.gets.Load())
		}
	})
}
