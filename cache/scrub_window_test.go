package cache

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

const testScrubWindow = 4

func (w *world) openWindowed(t *testing.T) *Engine {
	e := w.openScrubbed(t, func(o *Options) {
		o.FormatLevel, o.Scrub = formatLevel5, ScrubOptions{Interval: time.Hour, ReadPeriod: time.Hour}
	})
	e.integrity.ScrubWindow = testScrubWindow
	return e
}

// rationedBucket counts the downloads of whole log objects, and blocks those beyond a limit.
type rationedBucket struct {
	objectstore.Bucket
	mu          sync.Mutex
	gets, limit int
	keys        map[string]bool
}

func (b *rationedBucket) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	if strings.Contains(key, "/log/") {
		b.mu.Lock()
		if b.gets >= b.limit {
			b.mu.Unlock()
			<-ctx.Done()
			return nil, ctx.Err()
		}
		b.gets, b.keys[key] = b.gets+1, true
		b.mu.Unlock()
	}
	return b.Bucket.Get(ctx, key, limit)
}

func TestInterruptedScrubRepeatsAtMostOneWindow(t *testing.T) {
	for _, objects := range []int{16, 64} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld()
			e, config := w.openWindowed(t), w.config("a", 1)
			bucket := &rationedBucket{Bucket: config.Bucket, limit: objects * 3 / 4, keys: map[string]bool{}}
			config.Bucket = bucket
			v := create(t, e, config)
			for i := range int64(objects) {
				putObject(t, v, i, 1)
			}
			time.Sleep(time.Hour)
			closeEngine(t, e)

			bucket.limit = 2 * objects
			e = w.openWindowed(t)
			v, err := e.Volume(t.Context(), config)
			succeed(t, err)
			time.Sleep(time.Minute)
			closeEngine(t, e)
			if v.Scrubbed().IsZero() || len(bucket.keys) != objects || bucket.gets > objects+testScrubWindow {
				t.Errorf("%d downloads covered %d of %d objects; finished at %s", bucket.gets, len(bucket.keys), objects, v.Scrubbed())
			}
		})
	}
}

func TestScrubFindsDamageInEveryWindow(t *testing.T) {
	testtier.SlowUnderRace(t)
	const objects = 2*testScrubWindow + 1
	for _, holder := range []string{"volume", "snapshot"} {
		for lost := range objects {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld()
				e := w.openWindowed(t)
				defer closeEngine(t, e)
				v := create(t, e, w.config("a", 1))
				for i := range int64(objects) {
					putObject(t, v, i, 1)
				}
				s, err := v.CreateSnapshot(t.Context(), "s", SnapshotOptions{})
				succeed(t, err)
				for i := int64(0); i < objects && holder == "snapshot"; i++ {
					putObject(t, v, i, 2)
				}
				succeed(t, v.Wait(t.Context(), Object))
				v.tier.Drop()
				key := w.dataKey(uint64(lost + 1))
				w.breakObject(t, key, "missing")
				time.Sleep(time.Hour + time.Minute)
				if holder == "volume" {
					wantDamage(t, v, key)
				}
				if damage := v.integrity.SnapshotDamage(s.ID); !strings.Contains(damage, key) {
					t.Errorf("the %s has lost %s: %q", holder, key, damage)
				}
			})
		}
	}
}
