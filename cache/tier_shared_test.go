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

// cloneRig returns a rig for a new clone of snapshot "s", which holds the rig's present content.
func (r *tierRig) cloneRig(id byte) *tierRig {
	c := *r
	c.image = r.snapshot("s")
	var err error
	c.v, err = r.v.Clone(r.t.Context(), "s", r.config(id, int64(len(r.image))))
	succeed(r.t, err)
	return &c
}

// repair finds the damaged objects, and rewrites their data.
func (r *tierRig) repair() {
	r.t.Helper()
	_, err := r.v.Verify(r.t.Context())
	succeed(r.t, err)
	n, err := r.v.Repair(r.t.Context())
	if err != nil || n == 0 {
		r.t.Fatalf("repaired %d bytes: %v", n, err)
	}
}

// The bucket has lost part of an object that a clone inherits. Only the parent has it cached.
func TestEveryReaderFindsAParentsCachedData(t *testing.T) {
	uses := map[string]func(*tierRig){
		"read": func(c *tierRig) { c.wantLocal("read") },
		"prefetch": func(c *tierRig) {
			succeed(c.t, c.v.StartPrefetch())
			if s := c.prefetched(); s.Error != "" {
				c.t.Errorf("%+v", s)
			}
		},
		"repair":  (*tierRig).repair,
		"flatten": func(c *tierRig) { succeed(c.t, c.v.Flatten(c.t.Context(), nil)) },
	}
	for name, use := range uses {
		for _, level := range []int{formatLevel4, formatLevel5} { // the parent's data is on the disk, or in the journal
			for _, relocated := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/level=%d/relocated=%v", name, level, relocated), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						r := newTierRig(t, 1<<20, func(o *Options) { onDemand(o); o.FormatLevel = level })
						r.write(0, 128<<10)
						copy(r.image[128<<10:], bytes.Repeat(r.image[:512], 8))
						succeed(t, r.v.WriteSame(t.Context(), Range{128 << 10, 4096}, r.image[:512], false))
						clone := r.cloneRig(3)
						if r.corrupt(r.logKey(1)); relocated {
							r.repair()
						}
						use(clone)
						synctest.Wait()
						r.chill()
						clone.read(0, 1<<20)
					})
				})
			}
		}
	}
}

func TestCloneUsesAPinnedParentsInheritedData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTierRig(t, 1<<20, onDemand)
		r.write(0, 128<<10)
		parent := r.cloneRig(3)
		succeed(t, parent.v.SetPinned(true))
		r.chill()
		parent.cloneRig(4).wantLocal("a clone of a pinned clone")
	})
}

func TestCloneNeverGetsAParentsLaterData(t *testing.T) {
	for _, level := range []int{formatLevel4, formatLevel5} {
		synctest.Test(t, func(t *testing.T) {
			r := newTierRig(t, 1<<20, func(o *Options) { onDemand(o); o.FormatLevel = level })
			r.write(0, 256<<10)
			reader, flattened := r.cloneRig(3), *r
			flattened.image = reader.image
			var err error
			flattened.v, err = r.v.Clone(t.Context(), "s", r.config(4, 1<<20))
			succeed(t, err)
			r.write(512, 100<<10)
			r.collect(CollectOptions{})
			r.write(200<<10, 4096) // stays dirty
			succeed(t, flattened.v.Flatten(t.Context(), nil))
			flattened.read(0, 1<<20)
			reader.read(0, 1<<20)
		})
	}
}

// A restore cuts the parent's log before the snapshot. The parent then writes other data to the same
// address, under the LSN that the clone has inherited.
func TestCloneNeverGetsDataOfAParentsOtherHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTierRig(t, 1<<20, onDemand)
		writeBlocks := func(offsets ...int64) {
			for _, off := range offsets {
				r.write(off, 4096)
				succeed(t, r.v.Wait(t.Context(), Object))
			}
		}
		writeBlocks(4096, 0, 4096)
		clone := r.cloneRig(3)
		succeed(t, r.e.Forget(t.Context(), r.v.id, nil, false))
		succeed(t, r.w.bucket.Delete(t.Context(), r.logKey(1)))
		var err error
		r.v, _, err = r.e.RestoreWith(t.Context(), r.config(1, 1<<20), RestoreOptions{AllowLoss: true})
		succeed(t, err)
		writeBlocks(4096, 0)
		own, _ := r.v.tier.LookupClean(0, 8)
		inherited, _ := clone.v.tier.LookupClean(0, 8)
		if len(own) != 1 || len(inherited) != 1 || own[0].LSN != inherited[0].LSN {
			t.Fatalf("the LSN was not used again: %v and %v", own, inherited)
		}
		r.wantLocal("the parent")
		clone.read(0, 1<<20)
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

func TestDeletedClonesLeaveNoHotData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTierRig(t, 1<<20, withFormat3(nil))
		r.fill(0)
		first := r.cloneRig(3)
		second, err := r.v.Clone(t.Context(), "s", r.config(4, 1<<20))
		succeed(t, err)
		for range 3 {
			first.wantLocal("a clone")
		}
		for i, clone := range []*Volume{first.v, second} {
			succeed(t, r.e.Forget(t.Context(), clone.id, nil, false))
			if hot := r.e.tier.Usage().Hot; (hot > 0) != (i == 0) {
				t.Errorf("after deleting %d of 2 clones, %d bytes are hot", i+1, hot)
			}
		}
	})
}
