package tier_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/internal/parttest"
)

func TestReadAheadCountsAsDownloaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 8 << 20
		v := parttest.New(t, parttest.Config{Bucket: distant(), Bytes: size, ObjectBytes: 1 << 20, CacheBytes: 64 << 20})
		v.Write(0, size)
		v.Upload()
		v.Tier.Drop()
		v.Must(v.Tier.StartPrefetch())
		time.Sleep(time.Minute)
		if s := v.Tier.Status(); s.Prefetch.FetchedBytes != size || s.ReadFetchedBytes != 0 {
			t.Errorf("after a prefetch: %+v", s)
		}
		v.Tier.Drop()
		for off := int64(0); off < size; off += line {
			v.Must(v.Read(off, line))
			time.Sleep(roundTrip)
		}
		if s := v.Tier.Status(); s.MissBytes > size/4 || s.ReadFetchedBytes != size {
			t.Errorf("after a scan: %+v", s)
		}
	})
}
