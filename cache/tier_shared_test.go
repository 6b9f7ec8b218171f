package cache

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// payloadCounter delays and counts the bytes that GETs read beyond the start of an object.
type payloadCounter struct {
	objectstore.Bucket
	bytes atomic.Int64
}

func (b *payloadCounter) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	n, err := b.Bucket.GetRange(ctx, key, off, into)
	if off > 0 {
		time.Sleep(roundTrip)
		b.bytes.Add(int64(n))
	}
	return n, err
}

func TestClonesShareObjectsAndFetches(t *testing.T) {
	size, clones := int64(8<<20), 10
	if testtier.Long.On() {
		size, clones = 1<<30, 100
	}
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		o := w.options(t)
		o.FormatLevel, o.ReadCacheBytes, o.MaxObjectBytes, o.CheckpointObjects = formatLevel4, size*3/2, 1<<20, 0
		e, err := Open(t.Context(), o)
		succeed(t, err)
		defer closeEngine(t, e)
		bucket, cfg := &payloadCounter{Bucket: w.bucket}, w.config("image", 1)
		cfg.SizeBytes, cfg.Bucket = size, bucket
		const step = 128 << 10
		image, data := create(t, e, cfg), randomData(1, step+int(size/step))
		for off := int64(0); off < size; off += step {
			writeBytes(t, image, off, data[off/step:][:step])
		}
		stored := func() (n int64) {
			time.Sleep(time.Minute) // idle volumes settle
			all, err := volumelog.List(t.Context(), w.bucket, false)
			succeed(t, err)
			for _, v := range all {
				n += v.Bytes
			}
			return n
		}
		before := stored()
		e.tier.Forget(t.Context(), image.id)
		_, err = image.CreateSnapshot(t.Context(), "s", SnapshotOptions{})
		succeed(t, err)
		var reads errgroup.Group
		reads.SetLimit(3) // the first ones miss together, the others come later
		for range clones {
			v, err := image.Clone(t.Context(), "s", VolumeConfig{ID: uuid.New(), Name: "clone"})
			succeed(t, err)
			reads.Go(func() error {
				for off := int64(0); off < size; off += step {
					b, err := v.Read(t.Context(), off, step)
					if err != nil {
						return err
					}
					want, equal := data[off/step:], true
					for _, got := range b.Buffers() {
						want, equal = want[len(got):], equal && bytes.HasPrefix(want, got)
					}
					if b.Release(); !equal {
						return fmt.Errorf("wrong data at %d", off)
					}
				}
				return nil
			})
		}
		succeed(t, reads.Wait())
		added, fetched := stored()-before, float64(bucket.bytes.Load())/float64(size)
		t.Logf("%d clones of %d MiB added %d KiB, and fetched the image %.3f times", clones, size>>20, added>>10, fetched)
		if added >= int64(clones)*10<<20/100 || fetched < 1 || fetched > 1.05 {
			t.Fail()
		}
	})
}

func TestCloneUsesParentsCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTierRig(t, 1<<20, withFormat3(nil))
		r.fill(8)
		_, err := r.v.CreateSnapshot(t.Context(), "s", SnapshotOptions{})
		succeed(t, err)
		cloneAs := func(id byte) *tierRig {
			c := *r
			c.image = slices.Clone(r.image)
			c.v, err = r.v.Clone(t.Context(), "s", r.config(id, 1<<20))
			succeed(t, err)
			return &c
		}
		first, second := cloneAs(3), cloneAs(4)
		first.wantLocal("a new clone")
		r.fill(8)
		first.write(512, 100<<10)
		succeed(t, first.v.Wait(t.Context(), Object))
		for _, x := range []*tierRig{r, first, second} {
			x.wantLocal("after parent and clone have diverged")
		}
		succeed(t, first.v.Flatten(t.Context(), nil))
		first.wantLocal("after flattening")

		succeed(t, second.v.SetPinned(true))
		time.Sleep(time.Second)
		origin, _ := second.v.Origin()
		r.e.tier.Forget(t.Context(), origin.Snapshot)
		second.wantLocal("pinned, after the shared lines were evicted")
		if n := r.bucket.gets.Load(); n != 0 {
			t.Fatalf("%d GETs", n)
		}
	})
}

func TestCloneResumesReadAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, step = 4 << 20, 64 << 10
		r := newTierRig(t, size, withFormat3(nil))
		r.fill(0)
		r.chill()
		parent := r.v
		s, err := parent.CreateSnapshot(t.Context(), "s", SnapshotOptions{})
		succeed(t, err)
		r.v, err = parent.Clone(t.Context(), "s", r.config(3, size))
		succeed(t, err)
		scan := func() (took time.Duration) {
			for off := int64(0); off < size; off += step {
				took += r.read(off, step)
				synctest.Wait()
			}
			return took
		}
		cold := scan()
		for range 4 {
			scan()
		}
		r.e.tier.Forget(t.Context(), s.ID)
		r.e.tier.Forget(t.Context(), parent.id)
		if again := scan(); again > cold+2*roundTrip {
			t.Fatalf("a cold scan took %v, and %v after read-ahead had rested", cold, again)
		}
	})
}
