package mirror

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	volumeBytes = 1 << 20
	blockBytes  = 32 << 10
	deleteAfter = 4 * time.Minute
)

// rig is one engine with a mirror, in simulated time. Both buckets answer after random delays.
type rig struct {
	t        *testing.T
	ctx      context.Context
	rng      *rand.Rand
	keys     *volumelog.KeyRing
	first    *objectstore.Mem
	second   *objectstore.Mem
	from, to *faulty.Bucket
	set      *Set
	mirror   *Mirror
	engine   *cache.Engine
	polled   atomic.Pointer[cache.Engine] // engine, for the mirror's goroutines
	options  cache.Options                // of engine
	content  map[uuid.UUID][]byte
	level5   atomic.Bool
	duty     atomic.Int32

	mu      sync.Mutex // held while the second bucket changes and is checked
	watched []uuid.UUID
}

func run(t *testing.T, tune func(*cache.Options), test func(*rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{
			t: t, rng: rand.New(rand.NewPCG(1, 2)), keys: volumelog.NewKeyRing(volumelog.MasterKey{1}),
			first: objectstore.NewMem(), second: objectstore.NewMem(), content: map[uuid.UUID][]byte{},
		}
		var cancel context.CancelFunc
		r.ctx, cancel = context.WithTimeout(t.Context(), 30*24*time.Hour)
		defer cancel()
		r.from, r.to = faulty.Wrap(distant{r.first}), faulty.Wrap(distant{checked{r.second, r}})
		r.set = NewSet(Options{
			Volumes: VolumesOf(func() []*cache.Volume { return r.polled.Load().Volumes() }), Level5: r.level5.Load,
			NoteLoss: func(id uuid.UUID) { r.polled.Load().NoteLoss(id) }, Logger: slog.New(slog.DiscardHandler),
		})
		r.engine = r.newEngine(func(o *cache.Options) {
			if o.Mirrors = r.set; tune != nil {
				tune(o)
			}
			r.options = *o
		})
		r.polled.Store(r.engine)
		defer r.set.Close()
		r.start()
		test(r)
	})
}

func (r *rig) newEngine(tune func(*cache.Options)) *cache.Engine {
	o := cache.Options{
		Dir: "/cache", FS: vfs.NewMem(), HomeStore: homemap.NewMem(), Node: uuid.New(), FormatLevel: 4, MasterKeys: r.keys,
		SegmentBytes: 1 << 20, JournalBytes: 8 << 20, DirtyBudget: 4 << 20, ArenaBytes: 4 << 20, MapMemoryBytes: 1 << 20,
		ReadCacheBytes: -1, ReadCacheMemoryBytes: 4 << 20, MaxObjectBytes: 64 << 10, CheckpointObjects: 8, UnmetAfter: time.Hour,
		Collection: cache.CollectionOptions{Manual: true, Grace: cache.NoGrace, MinBytes: 1}, Logger: slog.New(slog.DiscardHandler),
	}
	tune(&o)
	e, err := cache.Open(r.ctx, o)
	r.must(err)
	r.t.Cleanup(func() { _ = e.Close(context.Background()) })
	return e
}

func (r *rig) start() {
	r.mirror = r.set.Add(Config{Name: "second", From: r.from, To: r.to, DeleteAfter: deleteAfter, Secret: []byte("secret"),
		Duty: func() Duty { return Duty(r.duty.Load()) }})
}

// restart loses all that the mirror has in memory.
func (r *rig) restart() {
	r.set.Remove(r.mirror)
	r.start()
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) config(name string) cache.VolumeConfig {
	return cache.VolumeConfig{
		ID: uuid.New(), Name: name, SizeBytes: volumeBytes, BlockSize: 4096, Policy: cache.DefaultPolicy, Encrypt: true, Bucket: r.set.Tap(r.from),
	}
}

func (r *rig) create(name string) *cache.Volume {
	r.t.Helper()
	v, err := r.engine.Create(r.ctx, r.config(name))
	r.must(err)
	r.content[v.ID()] = make([]byte, volumeBytes)
	r.write(v, 2)
	return v
}

func (r *rig) clone(v *cache.Volume, snapshot string) *cache.Volume {
	r.t.Helper()
	_, err := v.CreateSnapshot(r.ctx, snapshot, cache.SnapshotOptions{})
	r.must(err)
	c, err := v.Clone(r.ctx, snapshot, r.config(snapshot))
	r.must(err)
	r.content[c.ID()] = slices.Clone(r.content[v.ID()])
	r.write(c, 2)
	return c
}

// write changes n random blocks, and waits until they are in the first bucket.
func (r *rig) write(v *cache.Volume, n int) {
	r.t.Helper()
	for range n {
		off := r.rng.Int64N(volumeBytes/blockBytes) * blockBytes
		block := r.content[v.ID()][off : off+blockBytes]
		copy(block, bytes.Repeat([]byte{byte(r.rng.Int()), byte(r.rng.Int())}, blockBytes/2))
		l, err := v.Reserve(r.ctx, off, blockBytes)
		r.must(err)
		for _, into := range l.Buffers() {
			block = block[copy(into, block):]
		}
		r.must(l.Commit(r.ctx, false))
	}
	r.must(v.Wait(r.ctx, cache.Object))
}

func (r *rig) collect(v *cache.Volume) {
	r.t.Helper()
	_, err := v.Collect(r.ctx, cache.CollectOptions{})
	r.must(err)
}

// wait waits for the mirror, and from then on checks after each change that it stays restorable.
func (r *rig) wait(volumes ...*cache.Volume) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.ctx, 10*time.Minute)
	defer cancel()
	for _, v := range volumes {
		lsn := v.Uploaded().LSN
		r.must(r.mirror.Wait(ctx, v.ID()))
		if s := r.mirror.Status(v.ID()); s.LSN < lsn {
			r.t.Fatalf("the watermark is %d after a wait for %d", s.LSN, lsn)
		}
		r.mu.Lock()
		if !slices.Contains(r.watched, v.ID()) {
			r.watched = append(r.watched, v.ID())
		}
		r.mu.Unlock()
	}
}

func (r *rig) unwatch() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.watched = nil
}

// restore restores a volume from b on another engine, and compares it with what was written.
func (r *rig) restore(b objectstore.Bucket, id uuid.UUID, o cache.RestoreOptions) *cache.Volume {
	r.t.Helper()
	return r.restoreOn(r.newEngine(func(*cache.Options) {}), b, id, o)
}

func (r *rig) restoreOn(e *cache.Engine, b objectstore.Bucket, id uuid.UUID, o cache.RestoreOptions) *cache.Volume {
	r.t.Helper()
	v, _, err := e.RestoreWith(r.ctx, cache.VolumeConfig{ID: id, Bucket: b}, o)
	r.must(err)
	for off := int64(0); off < volumeBytes; off += blockBytes {
		got, err := v.Read(r.ctx, off, blockBytes)
		r.must(err)
		if !bytes.Equal(bytes.Join(got.Buffers(), nil), r.content[id][off:off+blockBytes]) {
			r.t.Fatalf("the restored volume differs at byte %d", off)
		}
		got.Release()
	}
	return v
}

// rehearse is restore from a copy of the mirror.
func (r *rig) rehearse(id uuid.UUID, o cache.RestoreOptions) *cache.Volume {
	r.t.Helper()
	return r.restore(r.copyOf(r.second), id, o)
}

func (r *rig) copyOf(source objectstore.Bucket) objectstore.Bucket {
	r.t.Helper()
	b := objectstore.NewMem()
	for _, key := range r.list(source, "") {
		body, err := source.Get(r.ctx, key, 1<<30)
		r.must(errors.Join(err, b.PutIfAbsent(r.ctx, key, body)))
	}
	return b
}

func (r *rig) list(b objectstore.Bucket, prefix string) (keys []string) {
	for after := ""; ; after = keys[len(keys)-1] {
		page, err := b.List(r.ctx, prefix, after, 1000)
		r.must(err)
		for _, o := range page {
			keys = append(keys, o.Key)
		}
		if len(page) < 1000 {
			return keys
		}
	}
}

// onlyIn returns the keys of volumes that a has and b lacks.
func (r *rig) onlyIn(a, b objectstore.Bucket) []string {
	other := r.list(b, "volumes/")
	return slices.DeleteFunc(r.list(a, "volumes/"), func(key string) bool { return slices.Contains(other, key) })
}

func requests(b *faulty.Bucket) (n int) {
	for _, op := range []objectstore.Op{objectstore.OpPut, objectstore.OpGet, objectstore.OpGetRange, objectstore.OpHead, objectstore.OpList, objectstore.OpDelete} {
		n += b.Calls(op)
	}
	return n
}

// distant delays each put, so that they overtake each other.
type distant struct{ objectstore.Bucket }

func (b distant) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	time.Sleep(rand.N(60 * time.Millisecond))
	return b.Bucket.PutIfAbsent(ctx, key, body)
}

// checked is the second bucket. After each change, the watched volumes must reach their watermarks.
type checked struct {
	objectstore.Bucket
	r *rig
}

func (checked) URL() string { return "mem:second" }

func (b checked) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if objectstore.ChecksumOf(ctx, body) != objectstore.ChecksumOf(context.Background(), body) {
		b.r.t.Errorf("%s is put with another object's checksum", key)
	}
	return b.change("put "+key, func() error { return b.Bucket.PutIfAbsent(ctx, key, body) })
}

func (b checked) Delete(ctx context.Context, keys ...string) error {
	return b.change("delete "+keys[0], func() error { return b.Bucket.Delete(ctx, keys...) })
}

func (b checked) change(what string, f func() error) error {
	r := b.r
	r.mu.Lock()
	defer r.mu.Unlock()
	result := f()
	for _, id := range r.watched {
		err := volumelog.CheckCopy(r.ctx, b.Bucket, id, volumelog.Uploaded{}, volumelog.DepthHeaders)
		for _, m := range r.set.All() {
			if lsn := m.Status(id).LSN; err == nil && lsn > 0 {
				var info volumelog.VolumeInfo
				if info, err = volumelog.Inspect(r.ctx, b.Bucket, id, false); err == nil && info.LSN < lsn {
					err = errors.New("the log ends before the watermark")
				}
			}
		}
		if err != nil && !r.t.Failed() {
			r.t.Errorf("volume %s cannot be restored after %s: %v", id, what, err)
		}
	}
	return result
}
