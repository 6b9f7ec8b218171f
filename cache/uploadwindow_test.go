package cache

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/internal/testtier"
)

// A host at ack=object, or with FUA at flush=object, repeats each write that ends with BUSY. Its queue
// takes up to 45 s to upload.
func TestDeepQueueAtObjectLevelKeepsItsThroughput(t *testing.T) {
	testtier.SlowUnderRace(t)
	const block, total = 128 << 10, 96 << 20
	for _, c := range []struct {
		mbit, depth int64
		ack         Level
	}{{12, 512, Object}, {3, 128, Local}, {400, 256, Object}} {
		t.Run(fmt.Sprintf("%d Mbit at depth %d and ack=%v", c.mbit, c.depth, c.ack), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld()
				o := w.options(t)
				o.JournalBytes, o.ArenaBytes, o.DirtyBudget = 512<<20, 128<<20, 256<<20
				o.MaxObjectBytes, o.MaxObjectAge, o.DestageParallel, o.CheckpointObjects = 0, 0, 0, 0
				o.CommandWait, o.UnmetAfter = 0, 0
				e, err := Open(t.Context(), o)
				succeed(t, err)
				defer closeEngine(t, e)
				link, cfg := &thinLink{Bucket: gateBucket{w.bucket, w}, rate: c.mbit * 1e6 / 8}, w.config("v", 1)
				cfg.Bucket, cfg.SizeBytes, cfg.Policy = link, total, Policy{Ack: c.ack, Flush: Object, OnUnmet: Block}
				v := create(t, e, cfg)
				time.Sleep(time.Second)

				began, bound := time.Now(), time.Duration(total/0.8/float64(link.rate)*float64(time.Second))
				var next, written atomic.Int64
				var writers sync.WaitGroup
				for range c.depth {
					writers.Go(func() {
						for off := next.Add(block) - block; off < total && time.Since(began) < bound; {
							switch err := tryPut(t.Context(), v, off, block, 1, c.ack < Object); {
							case err == nil:
								written.Add(block)
								off = next.Add(block) - block
							case !errors.Is(err, ErrBusy):
								t.Errorf("the write at %d: %v", off, err)
								return
							}
						}
					})
				}
				writers.Wait()
				t.Logf("%d of %d MiB that were uploaded were acknowledged, in %v", written.Load()>>20, link.sent.Load()>>20, time.Since(began))
				if took := time.Since(began); written.Load() < total || took > bound {
					t.Errorf("%d of %d MiB were acknowledged in %v, and %d were uploaded; want all within %v",
						written.Load()>>20, total>>20, took, link.sent.Load()>>20, bound)
				}
				if used, _, _ := v.window.line.usage(); used != 0 {
					t.Errorf("%d bytes of the window are still taken", used)
				}
			})
		})
	}
}
