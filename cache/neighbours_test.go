package cache

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/objectstore"
)

const bulkWrite = 256 << 10

// crowd is an engine with a quiet volume and some that write at depth 32, in simulated time.
type crowd struct {
	quiet *Volume
	bulk  []*Volume
	mark  byte
}

// runCrowd calls f while the bulk writers run. A put takes putTime, and the disk 1 ms per 256 KiB.
func runCrowd(t *testing.T, volumes int, putTime time.Duration, tune func(*Options), f func(*testing.T, *crowd)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		o := w.options(t)
		o.SegmentBytes, o.JournalBytes, o.DirtyBudget, o.MaxObjectBytes = 2<<20, 48<<20, 16<<20, bulkWrite
		o.DestageParallel, o.CheckpointObjects = 8, 1000
		var running atomic.Bool
		o.FS = vfs.Faulty(w.disk, func(op vfs.Op, _ string, _ int64, n int) error {
			if op == vfs.OpWritev && running.Load() {
				time.Sleep(20*time.Microsecond + time.Duration(n)*time.Millisecond/bulkWrite)
			}
			return nil
		})
		tune(&o)
		e, err := Open(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}
		defer closeEngine(t, e)
		bucket := objectstore.WithLimit(w.config("", 0).Bucket, 6)
		c := &crowd{}
		for i := range volumes + 1 {
			cfg := w.config("v", byte(1+i))
			cfg.Bucket = bucket
			c.bulk = append(c.bulk, create(t, e, cfg))
		}
		c.quiet, c.bulk = c.bulk[0], c.bulk[1:]
		c.write(t)
		if err := c.quiet.Wait(t.Context(), Object); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		running.Store(true)
		w.setFault(func(op string) error {
			if op == "put" {
				time.Sleep(putTime)
			}
			return nil
		})
		var writers sync.WaitGroup
		ctx, stop := context.WithCancel(t.Context())
		defer writers.Wait()
		defer stop()
		for i := range 32 * volumes {
			writers.Go(func() {
				for ctx.Err() == nil {
					if l, err := c.bulk[i%volumes].Reserve(ctx, int64(i%16)*bulkWrite, bulkWrite); err == nil {
						_ = l.Commit(ctx, false) // the tests count what arrives
					}
				}
			})
		}
		f(t, c)
	})
}

func (c *crowd) write(t *testing.T) {
	c.mark++
	put(t, c.quiet, 0, 4096, c.mark)
}

func (c *crowd) bulkWrites() (sum LSN) {
	for _, v := range c.bulk {
		sum += v.local.get().LSN
	}
	return sum
}

func TestSmallWriteDoesNotWaitBehindBulk(t *testing.T) {
	for name, arena := range map[string]int64{"journal queue": 64 << 20, "memory used up": 4 << 20} {
		t.Run(name, func(t *testing.T) {
			runCrowd(t, 3, 0, func(o *Options) { o.ArenaBytes = arena }, func(t *testing.T, c *crowd) {
				time.Sleep(20 * time.Millisecond)
				first := c.bulkWrites()
				for range 50 {
					before := c.bulkWrites()
					if c.write(t); c.bulkWrites()-before > 3 {
						t.Fatalf("a small write waited for %d bulk writes", c.bulkWrites()-before)
					}
				}
				if n := c.bulkWrites() - first; n < 25 {
					t.Errorf("only %d bulk writes were done beside 50 small ones", n)
				}
				for _, v := range c.bulk {
					if n := v.local.get().LSN; n < c.bulkWrites()/5 {
						t.Errorf("a volume had %d of %d bulk writes", n, c.bulkWrites())
					}
				}
			})
		})
	}
}

func TestQuietVolumeBesideBacklogs(t *testing.T) {
	const putTime = 100 * time.Millisecond
	runCrowd(t, 4, putTime, func(*Options) {}, func(t *testing.T, c *crowd) {
		time.Sleep(time.Second)
		for range 10 {
			if used, capacity := c.quiet.e.journal.Usage(); used < capacity/8*7 {
				t.Fatalf("the journal is not full: %d of %d", used, capacity)
			}
			start := time.Now()
			if c.write(t); time.Since(start) > 5*time.Millisecond {
				t.Fatalf("a write waited %v for room in the journal", time.Since(start))
			}
			if err := c.quiet.Wait(t.Context(), Object); err != nil || time.Since(start) > 3*putTime {
				t.Fatalf("its upload took %v: %v", time.Since(start), err)
			}
		}
	})
}
