package cache

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

var readCacheFiles = []string{"/cache/readcache", "/cache/readcache.index"}

var recentFiles = []string{"/cache/readcache.recent0", "/cache/readcache.recent1"}

// openWithReadCache opens the engine of a crash campaign. The read cache has another size each time,
// and its files may have been damaged or deleted. hook sees its file system.
func (w *world) openWithReadCache(t *testing.T, rng *rand.Rand, count *tally, hook vfs.Hook) *Engine {
	t.Helper()
	for _, name := range slices.Concat(readCacheFiles, recentFiles, locatorFiles) {
		info, err := w.disk.Stat(name)
		switch fate := rng.IntN(12); {
		case err != nil || info.Size == 0:
		case fate == 0:
			count.fault("read cache file deleted", 1)
			succeed(t, w.disk.Remove(name))
		case fate < 4:
			count.fault("bit rot in the read cache", 1)
			for range 1 + info.Size>>15 {
				succeed(t, w.disk.Corrupt(name, rng.Int64N(info.Size), []byte{1 << rng.IntN(8)}))
			}
		}
	}
	o := w.options(t)
	o.ReadCacheBytes, o.FS = 1<<(20+rng.IntN(4)), vfs.Faulty(o.FS, hook)
	o.HotMemoryBytes = 128 << 10
	if w.collects {
		o.FormatLevel = formatLevel6
	}
	e, err := Open(t.Context(), o)
	succeed(t, err)
	e.arena.SetMangle(true)
	e.readArena.SetMangle(true)
	e.tier.Memory.SetMangle(true)
	return e
}

const roundTrip = 30 * time.Millisecond

// distantBucket delays and counts the GETs of payload, that is, those that do not begin at a header.
type distantBucket struct {
	objectstore.Bucket
	gets    atomic.Int64
	headers atomic.Bool                                              // GETs of headers count too
	delay   atomic.Pointer[func(get int64, bytes int) time.Duration] // nil: roundTrip

	putDelay atomic.Int64 // in nanoseconds
}

func (b *distantBucket) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	time.Sleep(time.Duration(b.putDelay.Load()))
	return b.Bucket.PutIfAbsent(ctx, key, body)
}

func (b *distantBucket) setDelay(f func(get int64, bytes int) time.Duration) { b.delay.Store(&f) }

func (b *distantBucket) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	if off > 0 || b.headers.Load() {
		get, delay := b.gets.Add(1), roundTrip
		if f := b.delay.Load(); f != nil {
			delay = (*f)(get, len(into))
		}
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return 0, errors.Join(objectstore.ErrTransient, ctx.Err())
		}
	}
	return b.Bucket.GetRange(ctx, key, off, into)
}

// tierRig is an engine with a read cache and a volume whose content is known. It needs fake time.
type tierRig struct {
	t      *testing.T
	w      *world
	tune   func(*Options)
	e      *Engine
	v      *Volume
	bucket *distantBucket
	rng    *rand.Rand
	image  []byte
	noise  *rand.ChaCha8 // if set, writes are incompressible
}

func newTierRig(t *testing.T, size int64, tune func(*Options)) *tierRig {
	r := &tierRig{t: t, w: newWorld(), tune: tune, rng: rand.New(rand.NewPCG(1, 1)), image: make([]byte, size)}
	r.open()
	t.Cleanup(func() { succeed(t, r.e.Close(context.Background())) })
	r.v = create(t, r.e, r.config(1, size))
	return r
}

func (r *tierRig) open() {
	o := r.w.options(r.t)
	o.ReadCacheBytes, o.MaxObjectBytes, o.MaxObjectAge, o.CheckpointObjects = 8<<20, 1<<20, time.Second, 1000
	if r.tune != nil {
		r.tune(&o)
	}
	var err error
	r.e, err = Open(r.t.Context(), o)
	succeed(r.t, err)
	r.bucket = &distantBucket{Bucket: gateBucket{r.w.bucket, r.w}}
}

func (r *tierRig) config(id byte, size int64) VolumeConfig {
	cfg := r.w.config(string('a'+id), id)
	cfg.SizeBytes, cfg.Bucket = size, objectstore.WithLimit(r.bucket, 32)
	cfg.Compress, cfg.Encrypt = r.e.opt.FormatLevel >= volumelog.Format3, r.e.opt.MasterKeys != nil
	return cfg
}

// restart closes the engine if it is open, and opens it and the volume on w.
func (r *tierRig) restart(w *world) {
	_ = r.e.Close(r.t.Context()) // fails after a crash
	r.w = w
	r.open()
	var err error
	r.v, err = r.e.Volume(r.t.Context(), r.config(1, int64(len(r.image))))
	succeed(r.t, err)
	time.Sleep(time.Second) // it attaches
	r.bucket.gets.Store(0)
}

func (r *tierRig) write(off, n int64) {
	for end := off + n; off < end; {
		l, err := r.v.Reserve(r.t.Context(), off, min(end-off, 128<<10))
		succeed(r.t, err)
		for _, b := range l.Buffers() {
			if stamp(r.rng, b); r.noise != nil {
				_, _ = r.noise.Read(b) // never fails
			}
			off += int64(copy(r.image[off:], b))
		}
		succeed(r.t, l.Commit(r.t.Context(), false))
	}
}

// fill writes the volume, overwrites n places of any alignment, four to an object, and drains.
func (r *tierRig) fill(n int) {
	r.write(0, int64(len(r.image)))
	for i := range n {
		if i%4 == 0 {
			succeed(r.t, r.v.Wait(r.t.Context(), Object))
		}
		r.write(r.rng.Int64N(int64(len(r.image))/512-8)*512, 4096)
	}
	succeed(r.t, r.e.Drain(r.t.Context()))
}

// chill empties the cache.
func (r *tierRig) chill() {
	time.Sleep(time.Second)
	r.v.tier.Drop()
	r.bucket.gets.Store(0)
}

// restartCold empties the cache and forgets the frame tables. From then on every GET counts.
func (r *tierRig) restartCold() {
	r.restart(r.w)
	r.chill()
	r.bucket.headers.Store(true)
}

// read checks a range in reads of up to 1 MiB, and returns how long that took.
func (r *tierRig) read(off, n int64) time.Duration {
	r.t.Helper()
	began := time.Now()
	for end := off + n; off < end; {
		b, err := r.v.Read(r.t.Context(), off, min(end-off, 1<<20))
		succeed(r.t, err)
		for _, got := range b.Buffers() {
			if !bytes.Equal(got, r.image[off:][:len(got)]) {
				r.t.Fatalf("wrong data in %d bytes at %d", len(got), off)
			}
			off += int64(len(got))
		}
		b.Release()
	}
	return time.Since(began)
}

// wantLocal checks that the whole volume is read from the cache's disk.
func (r *tierRig) wantLocal(when string) {
	r.t.Helper()
	synctest.Wait()
	r.e.tier.Memory.DropVolume(r.v.id)
	dropInheritedFrames(r.v)
	gets, before := r.bucket.gets.Load(), r.v.CacheStatus()
	r.read(0, int64(len(r.image)))
	synctest.Wait()
	if s, n := r.v.CacheStatus(), r.bucket.gets.Load()-gets; n != 0 || s.MissBytes != before.MissBytes || s.HitBytes == before.HitBytes {
		r.t.Fatalf("%s: %d GETs, %+v", when, n, s)
	}
}

// flood writes four times the cache to another volume, and reads it back.
func (r *tierRig) flood() {
	other := create(r.t, r.e, r.config(2, 32<<20))
	for off := int64(0); off < 32<<20; off += 64 << 10 {
		put(r.t, other, off, 8192, 7)
	}
	succeed(r.t, r.e.Drain(r.t.Context()))
	for off := int64(0); off < 32<<20; off += 64 << 10 {
		wantBytes(r.t, other, off, 8192, 7)
	}
}

func TestDataThatFitsIsNeverFetched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTierRig(t, 7<<20, nil)
		r.fill(0)
		r.fill(100) // more is written than fits, but overwritten data needs no space
		copy(r.image[1<<20:], bytes.Repeat(r.image[:512], 300))
		succeed(t, r.v.WriteSame(t.Context(), Range{1 << 20, 300 * 512}, r.image[:512], false))
		clear(r.image[2<<20 : 3<<20])
		succeed(t, r.v.Deallocate(t.Context(), []Range{{2 << 20, 1 << 20}}, false))
		succeed(t, r.v.Wait(t.Context(), Object))
		r.wantLocal("after destage")
		if s := r.v.CacheStatus(); s.ResidentBytes != 6<<20 || s.HitBytes != 6<<20 {
			t.Errorf("%+v", s)
		}

		r.restart(r.w)
		r.wantLocal("after a clean restart")

		r.fill(10)
		r.write(4096, 2<<20)
		synctest.Wait()
		r.v.tier.Settle(t.Context()) // what still waits for the cache's disk may be lost
		killed := r.w.crash(r.rng)
		killed.disk = r.w.disk // the page cache survives the process
		r.restart(killed)
		r.wantLocal("after the process was killed")

		r.fill(10)
		time.Sleep(time.Minute)
		r.restart(r.w.crash(r.rng))
		r.wantLocal("after a power cut")

		r.chill()
		for off := int64(0); off < 7<<20; off += 1 << 20 {
			r.read(off, 1<<20)
			synctest.Wait() // a hit in memory is not admitted while the disk's queue is full
		}
		r.wantLocal("after a cold read")

		succeed(t, r.e.Forget(t.Context(), r.v.id, r.bucket, false))
		if u := r.e.CacheUsage(); u.Used != 0 {
			t.Errorf("after the volume is gone: %+v", u)
		}
	})
}

func TestBulkIOKeepsTheHotSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTierRig(t, 4<<20, nil)
		r.fill(0)
		r.read(0, 4<<20)
		r.read(0, 4<<20)
		r.flood()
		r.wantLocal("after a bulk write and a scan")
	})
}

// The bucket and the data directory are rolled back, so a different write gets the same epoch, LSN
// and object. The cache of the abandoned history must not serve it.
func TestCacheOfAnAbandonedHistoryMisses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTierRig(t, 1<<20, nil)
		r.fill(0)
		closeEngine(t, r.e)
		old := &world{disk: r.w.disk.CrashClone(r.rng, vfs.CrashOptions{}), store: r.w.store.CrashClone(), bucket: objectstore.NewMem()}
		objects, err := r.w.bucket.List(t.Context(), "", "", 1000)
		succeed(t, err)
		for _, o := range objects {
			body, err := r.w.bucket.Get(t.Context(), o.Key, o.Size)
			succeed(t, errors.Join(err, old.bucket.PutIfAbsent(t.Context(), o.Key, body)))
		}
		abandoned := r.w
		for _, w := range []*world{abandoned, old} {
			r.restart(w)
			r.write(0, 4096)
			succeed(t, r.e.Drain(t.Context()))
		}
		closeEngine(t, r.e)
		for _, name := range readCacheFiles {
			content, err := vfs.ReadFile(abandoned.disk, name, 8<<20)
			succeed(t, errors.Join(err, vfs.WriteFile(old.disk, name, content, 0o600)))
		}
		r.restart(old)
		r.read(0, 1<<20)
		if s := r.v.CacheStatus(); s.MissBytes != 4096 {
			t.Errorf("only the block that differs should miss: %+v", s)
		}
	})
}

// A node follows an object whose LSNs it has in its journal, but for other writes.
func TestDivergentJournalIsNotCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		owner, stale := newTierRig(t, 1<<20, nil), newTierRig(t, 1<<20, nil)
		put(t, owner.v, 0, 4096, 1)
		put(t, stale.v, 0, 4096, 2)
		succeed(t, owner.v.Wait(t.Context(), Object))
		list, err := owner.v.tier.LookupClean(0, 8)
		succeed(t, err)
		body, err := owner.w.bucket.Get(t.Context(), volumelog.LogKey(owner.v.id, home.FrameOf(&list[0]).Position()), 1<<20)
		succeed(t, err)
		h, err := volumelog.DecodeHeader(body)
		succeed(t, err)
		stale.v.admitFollowed(t.Context(), home.Object{Header: h, Extents: list})
		stale.v.tier.AwaitFills(t.Context())
		if s := stale.v.CacheStatus(); s.ResidentBytes != 0 || stale.v.Status().DirtyBytes == 0 {
			t.Errorf("%+v", s)
		}
	})
}

func TestSlowFetchDoesNotReplaceNewerData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTierRig(t, 1<<20, nil)
		put(t, r.v, 0, 4096, 1)
		succeed(t, r.e.Drain(t.Context()))
		r.chill()
		var read sync.WaitGroup
		read.Go(func() { wantBytes(t, r.v, 0, 4096, 1) })
		synctest.Wait()
		r.write(0, 4096)
		succeed(t, r.v.Wait(t.Context(), Object))
		read.Wait()
		r.wantLocal("after the fetch")
	})
}

func TestHitsGoOnWhileMissesHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTierRig(t, 4<<20, nil)
		r.fill(0)
		r.chill()
		r.read(0, 64<<10)
		r.bucket.setDelay(func(int64, int) time.Duration { return time.Hour })
		var reads sync.WaitGroup
		for i := range int64(20) {
			reads.Go(func() {
				const beyondGuesses = 1 << 20 // of the first read
				if _, err := r.v.Read(t.Context(), beyondGuesses+i<<17, 128<<10); !errors.Is(err, ErrBusy) {
					t.Errorf("a miss ended with %v", err)
				}
			})
		}
		synctest.Wait()
		if took := r.read(0, 64<<10); took != 0 {
			t.Errorf("a hit waited for %s", took)
		}
		reads.Wait()
	})
}
