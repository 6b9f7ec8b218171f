package gc

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/internal/parttest"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// headerBucket counts the GETs of log objects' headers, and may refuse them.
type headerBucket struct {
	objectstore.Bucket
	gets    atomic.Int64
	missing atomic.Bool // every other one
}

func (b *headerBucket) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	if off == 0 && strings.Contains(key, "/log/") {
		if b.gets.Add(1); b.missing.Load() && key[len(key)-1]%2 == 0 {
			return 0, objectstore.ErrNotFound
		}
	}
	return b.Bucket.GetRange(ctx, key, off, into)
}

func TestRelocationFindsAllLiveData(t *testing.T) {
	for name, c := range map[string]struct {
		headers, missing bool
		limit            int
	}{
		"in the map":             {limit: walkObjects},
		"in headers":             {headers: true, limit: walkObjects},
		"with headers missing":   {headers: true, missing: true, limit: walkObjects},
		"a few objects per walk": {limit: 3},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const size = 1 << 20
				b, rng := &headerBucket{Bucket: objectstore.NewMem()}, rand.New(rand.NewPCG(1, 1))
				r := newRig(t, parttest.Config{Bytes: size, Bucket: b}, Options{Manual: true})
				for range 300 {
					r.Write(rng.Int64N(size/512-16)*512, (1+rng.Int64N(16))*512)
				}
				r.Upload()
				end := r.Home.At().Position
				old := func(p volumelog.Position) bool { return p.Before(end) }
				objects, _, err := r.c.firstMatches(t.Context(), old, walkObjects)
				r.Must(err)
				if few, bytes, _ := r.c.firstMatches(t.Context(), old, 3); len(few) < 3 || len(few) > 5 || few[2] != objects[2] || bytes != size {
					t.Errorf("the first 3 of %d bytes: %+v", bytes, few)
				}
				if c.headers { // as if other volumes had filled the index
					r.Must(r.c.slots.relocations.index.Acquire(t.Context(), 4*walkExtents))
				}
				b.gets.Store(0)
				b.missing.Store(c.missing)
				copier, done := r.c.copier(nil), int64(0)
				copier.progress = func(now, total int64) {
					if now < done || total != size {
						t.Errorf("progress of %d of %d bytes after %d", now, total, done)
					}
					done = now
				}
				r.Must(copier.rewriteWhere(t.Context(), old, c.limit))
				if _, left, _ := r.c.firstMatches(t.Context(), old, 1); left != 0 || copier.moved != size {
					t.Errorf("%d bytes were moved, and %d left", copier.moved, left)
				}
				if gets := int(b.gets.Load()); !c.missing && (c.headers && gets != len(objects) || !c.headers && gets != 0) {
					t.Errorf("%d headers of %d objects were read", gets, len(objects))
				}
				r.Must(r.Read(0, size))
			})
		})
	}
}

func TestCopyDoesNotWaitForTheVolumesCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, parttest.Config{}, Options{Manual: true})
		r.thin()
		var stalled claim // it holds the other slots
		for pool := r.c.slots.relocations; pool.free[slotFair]+pool.free[slotUrgent] > 0; stalled = (claim{}) {
			_, err := pool.take(t.Context(), &stalled)
			r.Must(err)
		}
		ctx, stop := context.WithTimeout(t.Context(), time.Hour)
		defer stop()
		collected := make(chan error)
		go func() {
			_, err := r.c.Collect(ctx, Request{})
			collected <- err
		}()
		time.Sleep(time.Minute)
		end := r.Home.At().Position
		r.Must(r.c.copyByAddress(ctx, func(p volumelog.Position) bool { return p.Before(end) }, nil))
		r.Must(r.c.LeaveParent(ctx))
		if stop(); <-collected != context.Canceled {
			t.Error("the cycle was not waiting")
		}
		r.Must(r.Read(0, 4<<20))
	})
}
