package cache

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
)

// remoteBucket is a bucket at a distance: a put takes a while and no memory here. What is put cannot be read again.
type remoteBucket struct {
	*objectstore.Mem
	url string
}

func (r remoteBucket) URL() string { return r.url }

func (r remoteBucket) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	time.Sleep(30 * time.Millisecond)
	return r.Mem.PutIfAbsent(ctx, key, body[:min(len(body), 64<<10)])
}

// TestDrainLeavesForeground measures, on the disk of this machine, the writes of a volume while the backlog of another one piles up, and while it drains. It
// prints figures; ISERGATE_LONG=1 runs it.
func TestDrainLeavesForeground(t *testing.T) {
	testtier.Long.Only(t)
	e, err := Open(t.Context(), Options{Dir: t.TempDir(), Node: uuid.New(), JournalBytes: 3 << 29, ReadCacheBytes: -1})
	if err != nil {
		t.Fatal(err)
	}
	defer closeEngine(t, e)
	away := faulty.Wrap(remoteBucket{objectstore.NewMem(), "mem:away"})
	open := func(name string, b objectstore.Bucket, budget int64) *Volume {
		return create(t, e, VolumeConfig{ID: uuid.New(), Name: name, SizeBytes: 2 << 30, BlockSize: 4096, Policy: DefaultPolicy, Bucket: b, DirtyBudget: budget})
	}
	backlog, neighbour := open("backlog", away, 2<<30), open("neighbour", remoteBucket{objectstore.NewMem(), "mem:near"}, 1<<30)
	measure := func(until func() bool) (p50, p99 time.Duration, n int) {
		var mu sync.Mutex
		var all []time.Duration
		var wg sync.WaitGroup
		for w := range 4 {
			wg.Go(func() {
				for i := int64(0); !until(); i++ {
					began := time.Now()
					if err := tryPut(t.Context(), neighbour, (i*4+int64(w))%4096*4096, 4096, byte(i), false); err != nil {
						t.Error(err)
						return
					}
					d := time.Since(began)
					mu.Lock()
					all = append(all, d)
					mu.Unlock()
					time.Sleep(2 * time.Millisecond)
				}
			})
		}
		wg.Wait()
		slices.Sort(all)
		return all[len(all)/2], all[len(all)*99/100], len(all)
	}
	for_ := func(d time.Duration) func() bool {
		end := time.Now().Add(d)
		return func() bool { return time.Now().After(end) }
	}
	for round := range 3 {
		away.Down(objectstore.ErrTransient)
		const size = 1 << 29
		for off := int64(0); off < size; off += 1 << 20 {
			put(t, backlog, off, 1<<20, byte(round))
		}
		before50, before99, n := measure(for_(5 * time.Second))
		away.Down(nil)
		began := time.Now()
		drained := func() bool { used, _, _ := backlog.budget.usage(); return used == 0 }
		during50, during99, m := measure(drained)
		took := time.Since(began)
		t.Logf("before: p50 %s p99 %s (%d); drain of %d MiB at %.0f MiB/s: p50 %s p99 %s (%d); ratio of p99 %.2f", before50, before99, n, size>>20,
			size/took.Seconds()/(1<<20), during50, during99, m, during99.Seconds()/before99.Seconds())
	}
}
