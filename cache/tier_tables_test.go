package cache

import (
	"testing"
	"testing/synctest"
)

func TestFrameTablesSurviveARestart(t *testing.T) {
	const objectBytes = 128 << 10
	for _, c := range []struct{ level, objects, gets int }{{formatLevel4, 4, 8}, {formatLevel5, 4, 4}, {formatLevel5, 32, 32}} {
		synctest.Test(t, func(t *testing.T) {
			r := newTierRig(t, 8<<20, func(o *Options) {
				o.FormatLevel, o.ReadCacheBytes = c.level, 2<<20 // too small for fetches around a miss, which could include the table
			})
			for i := range int64(c.objects) {
				r.upload(i*objectBytes, markedData(objectBytes))
			}
			r.restart(r.w)
			r.v.tier.Drop()
			r.bucket.headers.Store(true)
			for i := int64(c.objects); i > 0; i-- {
				r.read(i*objectBytes-8192, 4096)
			}
			if gets := r.bucket.gets.Load(); gets != int64(c.gets) {
				t.Errorf("%+v: %d GETs", c, gets)
			}
		})
	}
}
