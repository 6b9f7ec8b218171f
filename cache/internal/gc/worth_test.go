package gc

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/internal/parttest"
	"github.com/isergate/isergate/internal/refsite"
)

const (
	day         = refsite.Day
	pricedBytes = 4 << 20
	pricedChunk = 512 << 10 // a whole object
)

func newPricedRig(t *testing.T, prices refsite.Prices, cacheBytes int64) *rig {
	return newRig(t, parttest.Config{Bytes: pricedBytes, ObjectBytes: pricedChunk, CacheBytes: cacheBytes}, Options{Prices: func() Prices { return Prices(prices) }})
}

// overwrite replaces so many eighths in the middle of each object.
func (r *rig) overwrite(eighths int64) {
	for off := int64(0); off < pricedBytes; off += pricedChunk {
		r.Write(off+pricedChunk/8, eighths*pricedChunk/8)
	}
	r.Upload()
}

// downloadedIn returns the bytes that the volume downloads in some time, without headers and maps.
func (r *rig) downloadedIn(d time.Duration) int64 {
	before := r.Home.Counters.Downloaded.Load()
	time.Sleep(d)
	return (r.Home.Counters.Downloaded.Load() - before) &^ (128<<10 - 1)
}

func (r *rig) ratio() float64 { return float64(r.stored()) / pricedBytes }

func TestCompactionDownloadsOnlyWhatPays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newPricedRig(t, refsite.AWS, 0)
		r.overwrite(6)
		if n := r.downloadedIn(day); n != 0 {
			t.Errorf("%d bytes were downloaded at once", n)
		}
		// A quarter of an object costs what three quarters do in 1.3 months.
		before := r.requests()
		if time.Sleep(2 * month); r.requests() != before || r.ratio() < 1.75 {
			t.Errorf("in two months: %d requests, and %.2f times the data is stored", r.requests()-before, r.ratio())
		}
		n, moved := r.downloadedIn(6*month), r.Home.Counters.Relocated.Load()
		if n == 0 || n > moved || r.ratio() > spaceSettled {
			t.Errorf("after that: %d bytes were downloaded to move %d, and %.2f times the data is stored", n, moved, r.ratio())
		}
		before = r.requests()
		if time.Sleep(12 * month); r.requests() != before {
			t.Errorf("%d requests in an idle year", r.requests()-before)
		}
		r.Must(r.Read(0, pricedBytes))
	})
}

func TestSpaceWins(t *testing.T) {
	for name, c := range map[string]struct {
		prices     refsite.Prices
		cacheBytes int64
		prepare    func(*rig)
		finish     func(*rig)
	}{
		"downloads are free": {prices: refsite.AWS.WithoutEgress()},
		"the data is cached": {prices: refsite.AWS, cacheBytes: 8 * pricedBytes},
		"the store was full": {prices: refsite.AWS, prepare: func(r *rig) { r.c.lastFull.Store(new(time.Now().Add(-7 * day))) }},
		"on request": {prices: refsite.AWS, finish: func(r *rig) {
			_, err := r.c.Collect(r.Env.Ctx, Request{})
			r.Must(err)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newPricedRig(t, c.prices, c.cacheBytes)
				if c.prepare != nil {
					c.prepare(r)
				}
				r.overwrite(6)
				n := r.downloadedIn(time.Hour)
				if c.finish != nil {
					c.finish(r)
				}
				if r.ratio() > spaceSettled || c.cacheBytes > 0 && n > 0 {
					t.Errorf("%.2f times the data is stored, after %d bytes of downloads", r.ratio(), n)
				}
				r.Must(r.Read(0, pricedBytes))
			})
		})
	}
}

// Even if storage is free, the bucket must not grow without bound.
func TestGarbageStaysBelowTheCeilingAtAnyPrice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newPricedRig(t, refsite.Prices{EgressPerGiB: 1}, 0)
		var most float64
		for eighths := int64(6); eighths > 0; eighths-- { // without compaction, 3.6 times the data would stay
			r.overwrite(eighths)
			time.Sleep(time.Hour)
			most = max(most, r.ratio())
		}
		if most < spaceCeiling-0.3 || most > spaceCeiling+0.1 {
			t.Errorf("at most %.2f times the data was stored", most)
		}
		r.Must(r.Read(0, pricedBytes))
	})
}

func TestThinningWaitsForSnapshotsThatStay(t *testing.T) {
	for name, c := range map[string]struct {
		prices          refsite.Prices
		schedule        string
		notBefore, once time.Duration
	}{
		"free downloads": {refsite.AWS.WithoutEgress(), "daily", day, 2 * day},
		"manual":         {refsite.AWS, "", 7 * month, 8*month + 15*day},
		"scheduled":      {refsite.AWS, "yearly", 8*month + 15*day, 10 * month},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newPricedRig(t, c.prices, 0)
				release := r.c.Hold()
				r.overwrite(6)
				r.snapshot("s", c.schedule)
				r.Write(0, pricedBytes)
				r.Upload()
				release()
				if n := r.downloadedIn(c.notBefore); n != 0 || r.ratio() < 2.75 {
					t.Errorf("early: %d bytes were downloaded, and %.2f times the data is stored", n, r.ratio())
				}
				if time.Sleep(c.once - c.notBefore); r.ratio() > 2.2 {
					t.Errorf("in the end, %.2f times the data is stored", r.ratio())
				}
			})
		})
	}
}
