package cache

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

// indexFiles are read at a start: the first for the lines, and the second for the pool.
var indexFiles = []string{readCacheFiles[1], recentFiles[0]}

var locatorFiles = []string{"/cache/readcache.locator", "/cache/readcache.recent-locator"}

// heldLoad stalls the reads of a file, as if it were the index of a very large cache.
type heldLoad struct {
	mu       sync.Mutex
	name     string
	released chan struct{} // nil unless it is held
}

func (h *heldLoad) hold(name string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.name, h.released = name, make(chan struct{})
}

func (h *heldLoad) release() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.released != nil {
		close(h.released)
	}
	h.released = nil
}

func (h *heldLoad) hook(op vfs.Op, name string, _ int64, _ int) error {
	h.mu.Lock()
	released, held := h.released, h.name
	h.mu.Unlock()
	if released != nil && op == vfs.OpRead && name == held {
		<-released
	}
	return nil
}

// loadRig has a volume of 6 MiB. Its first 2 MiB are fetched data, and the rest is in the pool.
type loadRig struct {
	*poolRig
	load  *heldLoad
	index string
	crash bool
}

// whileLoading runs a test for a stall of each index, after a clean stop and after a power cut.
func whileLoading(t *testing.T, test func(*testing.T, *loadRig)) {
	testtier.SlowUnderRace(t)
	for i := range 2 * len(indexFiles) {
		r := &loadRig{load: new(heldLoad), index: indexFiles[i/2], crash: i%2 == 1}
		t.Run(fmt.Sprintf("index=%d,crash=%t", i/2, r.crash), func(t *testing.T) {
			withPool(t, 6<<20, func(o *Options) { o.FS = vfs.Faulty(o.FS, r.load.hook) }, func(t *testing.T, p *poolRig) {
				defer r.load.release()
				r.poolRig = p
				r.upload(0, 2<<20)
				r.chill()
				r.read(0, 2<<20)
				r.upload(2<<20, 4<<20)
				time.Sleep(time.Minute) // the cache's files are synced
				test(t, r)
			})
		})
	}
}

// restartHeld returns with a volume that serves, and a cache that is still loading.
func (r *loadRig) restartHeld() {
	w := r.w
	if r.crash {
		w = w.crash(rand.New(rand.NewPCG(r.rng.Uint64(), 1)))
	}
	r.load.release()
	_ = r.e.Close(r.t.Context()) // fails after a crash
	r.load.hold(r.index)
	r.restart(w)
	if err := r.v.serving(); err != nil || r.v.tier.Readable() {
		r.t.Fatalf("the volume does not serve (%v), or the cache is loaded", err)
	}
}

func TestStartServesWhileTheCacheLoads(t *testing.T) {
	whileLoading(t, func(t *testing.T, r *loadRig) {
		r.upload(5<<20, 64<<10) // after a power cut, the start caches this object again
		r.restartHeld()
		r.upload(1<<20, 4096)
		resume, err := r.v.PauseUploads()
		succeed(t, err)
		r.write(3<<20, 4096)
		r.read(3<<20, 4096)
		resume()

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := r.v.Read(ctx, 0, 4096); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a read of uploaded data has not waited until its deadline: %v", err)
		}
		time.AfterFunc(time.Second, r.load.release)
		r.read(0, 6<<20)
		time.Sleep(time.Minute)
		if gets := r.bucket.gets.Load(); gets > 0 {
			t.Errorf("%d GETs of cached data", gets)
		}
	})
}

// withLocators is whileLoading for a cache whose reads need not wait. Only the lines' index can be held,
// because the pool's locator needs the end of the log. The pool waits for the lines.
func withLocators(t *testing.T, test func(*testing.T, *loadRig)) {
	whileLoading(t, func(t *testing.T, r *loadRig) {
		if r.index == indexFiles[0] {
			succeed(t, r.e.tier.SaveLocators(t.Context()))
			test(t, r)
		}
	})
}

func TestReadsDoNotWaitForTheIndex(t *testing.T) {
	withLocators(t, func(t *testing.T, r *loadRig) {
		r.upload(5<<20, 64<<10)
		r.upload(1<<20+512, 4096)
		r.v.tier.Discard(t.Context(), []extent.Extent{{Sectors: 256, LSN: math.MaxUint64}})
		r.e.tier.Memory.DropVolume(r.v.id)
		r.read(64<<10, 64<<10) // a line that is newer than the locator
		r.v.tier.Discard(t.Context(), []extent.Extent{{Sectors: 128, LSN: math.MaxUint64}})
		time.Sleep(time.Minute)
		r.restartHeld()
		r.upload(3<<20, 8192)
		if took := r.read(64<<10, 6<<20-64<<10); took > 0 || r.bucket.gets.Load() > 0 {
			t.Errorf("cached data took %v and %d GETs", took, r.bucket.gets.Load())
		}
		r.load.release()
		succeed(t, r.v.tier.AwaitReadable(t.Context()))
		r.read(0, 64<<10)
		r.wantLocal("after the load")
	})
}

func TestMissesDoNotWaitForTheIndex(t *testing.T) {
	withLocators(t, func(t *testing.T, r *loadRig) {
		succeed(t, r.e.Drain(t.Context()))
		for _, name := range append(r.files(), readCacheFiles[0]) {
			info, err := r.w.disk.Stat(name)
			succeed(t, err)
			succeed(t, r.w.disk.Corrupt(name, 0, bytes.Repeat([]byte{1}, int(info.Size))))
		}
		r.restartHeld()
		if took := r.read(1<<20, 4096) + r.read(0, 6<<20); took > time.Second || r.bucket.gets.Load() == 0 {
			t.Errorf("damaged data took %v and %d GETs", took, r.bucket.gets.Load())
		}
		gets := r.bucket.gets.Load()
		if r.read(1<<20, 1<<20); r.bucket.gets.Load() > gets {
			t.Error("data was fetched twice")
		}
	})
}

// The locators still list all that these changes replace.
func TestLocatorsReturnNoOutdatedData(t *testing.T) {
	withLocators(t, func(t *testing.T, r *loadRig) {
		old := r.snapshot("old")
		check := func() {
			r.restartHeld()
			r.read(0, 6<<20)
			r.load.release()
		}
		r.upload(64<<10, 4096)
		r.upload(2<<20-512, 8192)
		r.upload(4<<20, 128<<10)
		check()
		r.rollBack("old", old)
		check()
		succeed(t, r.e.Forget(t.Context(), r.v.id, r.bucket, false))
		r.w.bucket = objectstore.NewMem() // the new volume has the same UUID and LSNs
		r.bucket.Bucket = gateBucket{r.w.bucket, r.w}
		r.v = create(t, r.e, r.config(1, 6<<20))
		r.upload(0, 2<<20)
		r.upload(2<<20, 4<<20)
		r.chill()
		check()
	})
}

// The journal reuses all its slots before the pool knows what they hold.
func TestBulkWriteWhileTheCacheLoads(t *testing.T) {
	whileLoading(t, func(t *testing.T, r *loadRig) {
		r.restartHeld()
		for range 5 {
			r.upload(0, 1<<20)
			time.Sleep(time.Second)
		}
		r.load.release()
		r.wantLocal("after the load")
		time.Sleep(time.Minute)
		r.wantWithin("after the load", poolCacheBytes)
	})
}

func TestChangesWhileTheCacheLoads(t *testing.T) {
	whileLoading(t, func(t *testing.T, r *loadRig) {
		old := r.snapshot("old")
		overwrite := func() {
			r.upload(64<<10, 4096)
			r.upload(2<<20-512, 8192)
			r.upload(4<<20, 128<<10)
		}
		overwrite()
		for _, change := range []func(){
			overwrite,
			func() {
				succeed(t, r.v.Deallocate(t.Context(), []Range{{1 << 20, 2 << 20}}, false))
				clear(r.image[1<<20 : 3<<20])
				succeed(t, r.v.Wait(t.Context(), Object))
			},
			func() { r.rollBack("old", old) },
		} {
			r.restartHeld()
			change()
			r.restartHeld()
			r.load.release()
			r.read(0, 6<<20)
		}
	})
}

func TestDeletionWhileTheCacheLoads(t *testing.T) {
	whileLoading(t, func(t *testing.T, r *loadRig) {
		r.restartHeld()
		succeed(t, r.e.Forget(t.Context(), r.v.id, r.bucket, false))
		r.w.bucket = objectstore.NewMem() // the new volume has the same UUID and LSNs
		r.bucket.Bucket = gateBucket{r.w.bucket, r.w}
		r.v = create(t, r.e, r.config(1, 6<<20))
		clear(r.image)
		r.upload(1<<20, 64<<10)
		r.load.release()
		for range 2 {
			r.read(0, 6<<20)
			synctest.Wait()
			if n := r.v.CacheStatus().ResidentBytes; n != 64<<10 {
				t.Errorf("%d bytes are cached of the new volume, which has 64 KiB", n)
			}
			r.restart(r.w)
		}
	})
}
