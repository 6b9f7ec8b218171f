package cache

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
)

// thinLink is a bucket whose PUTs share a rate equally.
type thinLink struct {
	objectstore.Bucket
	rate         int64
	active, sent atomic.Int64
}

func (l *thinLink) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	l.active.Add(1)
	defer l.active.Add(-1)
	for rest := int64(len(body)); rest > 0; rest -= 32 << 10 {
		n := min(rest, 32<<10)
		if err := backoff.Sleep(ctx, time.Duration(n*l.active.Load())*time.Second/time.Duration(l.rate)); err != nil {
			return err
		}
		l.sent.Add(n)
	}
	return l.Bucket.PutIfAbsent(ctx, key, body)
}

// Sizes and rates are an eighth of those of 8 MiB objects, a budget of 256 MiB and 20 Mbit/s.
func TestWritersAreSlowedEvenly(t *testing.T) {
	testtier.SlowUnderRace(t)
	const block, limit, thin = 32 << 10, 32 << 20, 312_500
	for name, c := range map[string]struct {
		volumes     int
		rate, bytes int64
		outage      error
		longest     time.Duration
	}{
		"thin link":   {1, thin, 56 << 20, nil, time.Second},
		"shared link": {2, 4 * thin, 48 << 20, nil, time.Second},
		"fast link":   {1, 200 * thin, 40 << 20, nil, rampMax},
		"outage":      {1, 10 * thin, limit, objectstore.ErrTransient, rampMax},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld()
				o := w.options(t)
				o.JournalBytes, o.ArenaBytes, o.DirtyBudget = int64(c.volumes)*2*limit, 32<<20, limit
				o.MaxObjectBytes, o.MaxObjectAge, o.DestageParallel, o.CheckpointObjects = 1<<20, 0, 0, 0
				e, err := Open(t.Context(), o)
				succeed(t, err)
				defer closeEngine(t, e)
				link := &thinLink{Bucket: gateBucket{w.bucket, w}, rate: c.rate}
				var volumes []*Volume
				for i := range c.volumes {
					cfg := w.config(fmt.Sprint("v", i), byte(1+i))
					cfg.Bucket, cfg.SizeBytes = link, c.bytes
					volumes = append(volumes, create(t, e, cfg))
				}
				time.Sleep(time.Second)
				w.setFault(func(op string) error { return map[string]error{"put": c.outage}[op] })
				defer w.setFault(nil)

				began := time.Now()
				var writers sync.WaitGroup
				for _, v := range volumes {
					writers.Go(func() {
						for off := int64(0); off < c.bytes; off += block {
							if c.outage != nil && off == limit/2 {
								time.Sleep(10 * time.Second) // until a PUT has failed
							}
							time.Sleep(time.Millisecond)
							at := time.Now()
							err := tryPut(t.Context(), v, off, block, 1, false)
							if took := time.Since(at); err != nil || took > c.longest || took > 0 && off < limit*3/4 {
								t.Errorf("the write at %d took %s: %v", off, took, err)
								return
							}
						}
					})
				}
				writers.Wait()
				if used := float64(link.sent.Load()) / time.Since(began).Seconds() / float64(c.rate); c.longest > rampMax && used < 0.9 {
					t.Errorf("%.2f of the link was used", used)
				}
			})
		})
	}
}
