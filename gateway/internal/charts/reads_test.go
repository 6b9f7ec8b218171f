package charts

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/readcache"
)

func TestReadsCoverTheirPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, minute := t.TempDir(), Values{HitBytes: 3, MissBytes: 1, ModelMisses + 1: 2}
		start(t, dir, 1).minutes(40, minute)
		n := start(t, dir, 1)
		n.minutes(20, normal)
		n.minutes(40, minute)
		for period, want := range map[time.Duration]Reads{
			time.Hour:      {120, 40, readcache.ModelMisses{1: 80}, 40 * 60, false},
			24 * time.Hour: {120, 40, readcache.ModelMisses{1: 80}, 40 * 60, true},
		} {
			if got := n.Reads(period); got != want {
				t.Errorf("%v: got %+v, want %+v", period, got, want)
			}
		}
	})
}
