package cache

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// encryptedOnDemand is onDemand with encryption.
func encryptedOnDemand(o *Options) {
	onDemand(o)
	o.MasterKeys = volumelog.NewKeyRing(volumelog.MasterKey{1})
}

func (r *tierRig) snapshot(name string) (content []byte) {
	r.t.Helper()
	_, err := r.v.CreateSnapshot(r.t.Context(), name, SnapshotOptions{})
	succeed(r.t, err)
	_, err = r.v.WaitSnapshot(r.t.Context(), name)
	succeed(r.t, err)
	return slices.Clone(r.image)
}

func (r *tierRig) wantContent(v *Volume, want []byte) {
	r.t.Helper()
	for off := 0; off < len(want); off += 1 << 20 {
		b, err := v.Read(r.t.Context(), int64(off), 1<<20)
		succeed(r.t, err)
		if !bytes.Equal(bytes.Join(b.Buffers(), nil), want[off:off+1<<20]) {
			r.t.Fatalf("wrong data in the MiB at %d", off)
		}
		b.Release()
	}
}

func (r *tierRig) openSnapshot(name string) *SnapshotReader {
	r.t.Helper()
	s, err := r.e.OpenSnapshotIsolated(r.t.Context(), r.bucket, r.v.id, name)
	succeed(r.t, err)
	r.t.Cleanup(s.Close)
	return s
}

func (r *tierRig) keysWith(part string) (keys []string) {
	all, err := r.w.bucket.List(r.t.Context(), "volumes/", "", 1000)
	succeed(r.t, err)
	for _, o := range all {
		if strings.Contains(o.Key, part) {
			keys = append(keys, o.Key)
		}
	}
	return keys
}

func TestOldSnapshotAndItsCloneStopPinningGarbage(t *testing.T) {
	testtier.SlowUnderRace(t)
	withRig(t, func(o *Options) { encryptedOnDemand(o); o.Collection = CollectionOptions{MinBytes: 16 << 10} }, func(t *testing.T, r *tierRig) {
		release := r.v.HoldCollection()
		r.churn(5)
		old := r.snapshot("old")
		clone, err := r.v.Clone(t.Context(), "old", VolumeConfig{ID: r.config(2, 0).ID, Name: "clone"})
		succeed(t, err)
		open := r.openSnapshot("old")
		r.fill(0)
		release()
		time.Sleep(24 * time.Hour)
		young := r.stored()
		time.Sleep(12 * time.Hour)
		if distinct := int64(2 * len(old)); young < 2*distinct || r.stored() > distinct*3/2 {
			t.Errorf("%d bytes after a day and %d later, for %d of distinct data", young, r.stored(), distinct)
		}
		r.wantContent(clone, old)
		r.wantContent(open.Volume(), old)

		succeed(t, r.v.Rollback(t.Context(), "old"))
		r.wantContent(r.v, old)
		if found, err := r.v.Verify(t.Context()); err != nil || len(found.Damaged)+len(found.DamagedSnapshots) > 0 {
			t.Fatalf("%+v: %v", found, err)
		}
		succeed(t, r.e.Forget(t.Context(), r.v.id, r.bucket, true))
		succeed(t, volumelog.CheckCopy(t.Context(), r.bucket, clone.id, volumelog.Uploaded{}, volumelog.DepthPayloads))
		succeed(t, clone.Flatten(t.Context(), nil))
		r.wantContent(clone, old)
	})
}

func TestThinningKeepsBothSidesOfARollback(t *testing.T) {
	withRig(t, encryptedOnDemand, func(t *testing.T, r *tierRig) {
		want := map[string][]byte{"root": r.snapshot("root")}
		for side, name := range []string{"left", "right"} {
			succeed(t, r.v.Rollback(t.Context(), "root"))
			copy(r.image, want["root"])
			for off := int64(0); off < int64(len(r.image)); off += 256 << 10 { // each keeps another quarter of every object
				r.write(off+int64(side)*64<<10, 192<<10)
			}
			want[name] = r.snapshot(name)
		}
		deleted := r.openSnapshot("root")
		succeed(t, r.v.DeleteSnapshot(t.Context(), "root"))
		r.fill(0)
		if r.collect(CollectOptions{}); len(r.keysWith("/0000000000000001.")) == 0 {
			t.Fatal("the first object was not thinned")
		}
		r.wantContent(r.openSnapshot("left").Volume(), want["left"])
		r.wantContent(r.openSnapshot("right").Volume(), want["right"])

		// A reader of the deleted snapshot gets its data or an error, and never the zeros of a hole.
		lost := 0
		for off := int64(0); off < 256<<10; off += 4096 {
			b, err := deleted.Read(t.Context(), off, 4096)
			if errors.Is(err, ErrUnreadable) {
				lost++
				continue
			}
			if succeed(t, err); !bytes.Equal(bytes.Join(b.Buffers(), nil), want["root"][off:off+4096]) {
				t.Fatalf("wrong data at %d", off)
			}
			b.Release()
		}
		if lost == 0 || lost == 64 {
			t.Errorf("%d of 64 blocks are gone", lost)
		}
	})
}

func TestFreedBytesOfSnapshots(t *testing.T) {
	withRig(t, encryptedOnDemand, func(t *testing.T, r *tierRig) {
		r.snapshot("alone") // has the old first MiB to itself
		r.write(0, 1<<20)
		r.snapshot("twin")
		r.snapshot("other")
		r.write(0, 2<<20)
		if s := r.v.Snapshots()[0]; !s.FreedAt.IsZero() {
			t.Errorf("before any cycle: %+v", s)
		}
		r.collect(CollectOptions{})
		list, before := r.v.Snapshots(), r.stored()
		succeed(t, r.v.DeleteSnapshot(t.Context(), "alone"))
		r.collect(CollectOptions{})
		if freed := before - r.stored(); freed < 1<<20 || max(freed-list[0].FreedBytes, list[0].FreedBytes-freed) > 16<<10 {
			t.Errorf("%d bytes were freed, and %d predicted", freed, list[0].FreedBytes)
		}
		if list[1].FreedAt.IsZero() || list[1].FreedBytes+list[2].FreedBytes != 0 {
			t.Errorf("equal snapshots: %+v", list[1:])
		}
	})
}

func TestCollectFreesWhatOnlyADeletedSnapshotNeeded(t *testing.T) {
	withRig(t, encryptedOnDemand, func(t *testing.T, r *tierRig) {
		r.snapshot("first")
		for off := int64(0); off < 2<<20; off += 256 << 10 {
			r.write(off, 40<<10) // too little for automatic thinning
		}
		r.snapshot("second")
		r.collect(CollectOptions{})
		predicted, before := r.v.Snapshots()[0].FreedBytes, r.stored()
		clone, err := r.v.Clone(t.Context(), "first", VolumeConfig{ID: r.config(2, 0).ID, Name: "clone"})
		if succeed(t, err); r.v.Snapshots()[0].FreedBytes != 0 {
			t.Error("it promises space that a clone holds")
		}
		succeed(t, r.e.Forget(t.Context(), clone.id, r.bucket, true))
		succeed(t, r.v.DeleteSnapshot(t.Context(), "first"))
		if r.collect(CollectOptions{}); predicted != 320<<10 || before-r.stored() < predicted*9/10 {
			t.Errorf("%d bytes were freed, and %d predicted", before-r.stored(), predicted)
		}
	})
}

func TestCloneSharesItsParentsMap(t *testing.T) {
	withRig(t, encryptedOnDemand, func(t *testing.T, r *tierRig) {
		r.churn(1)
		content := r.snapshot("base")
		clone, err := r.v.Clone(t.Context(), "base", VolumeConfig{ID: r.config(2, 0).ID, Name: "clone"})
		succeed(t, err)
		ancestors := func() int {
			_, err := clone.Collect(t.Context(), CollectOptions{})
			succeed(t, err)
			m, err := volumelog.NewestCheckpoint(t.Context(), r.bucket, clone.id)
			succeed(t, err)
			return len(slices.DeleteFunc(m.Layers, func(l volumelog.Layer) bool { return l.Volume == clone.id }))
		}
		if n, own := ancestors(), r.keysWith(clone.id.String()+"/checkpoint-part/"); n == 0 || len(own) > 0 {
			t.Errorf("%d shared layers, and the parts %v", n, own)
		}
		succeed(t, r.e.Forget(t.Context(), r.v.id, r.bucket, true))
		succeed(t, volumelog.CheckCopy(t.Context(), r.bucket, clone.id, volumelog.Uploaded{}, volumelog.DepthPayloads))
		succeed(t, clone.Flatten(t.Context(), nil))
		if n := ancestors(); n > 0 {
			t.Errorf("%d shared layers after a flatten", n)
		}
		r.wantContent(clone, content)
	})
}

func TestLostLayerStopsDeletionUntilItIsReplaced(t *testing.T) {
	withRig(t, encryptedOnDemand, func(t *testing.T, r *tierRig) {
		r.collect(CollectOptions{})
		succeed(t, r.w.bucket.Delete(t.Context(), r.keysWith("/checkpoint-part/")...))
		r.write(0, 4096)
		r.collect(CollectOptions{})
		succeed(t, volumelog.CheckCopy(t.Context(), r.bucket, r.v.id, r.v.Uploaded(), volumelog.DepthPayloads))
	})
}

// stalledSnapshots delays the manifests of snapshots, and counts the log's objects.
type stalledSnapshots struct {
	objectstore.Bucket
	objects atomic.Int64
}

func (b *stalledSnapshots) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if strings.Contains(key, "/snapshot/") {
		time.Sleep(5 * time.Second)
	} else if strings.Contains(key, "/log/") {
		b.objects.Add(1)
	}
	return b.Bucket.PutIfAbsent(ctx, key, body)
}

func TestUploadsContinueDuringASnapshot(t *testing.T) {
	withRig(t, encryptedOnDemand, func(t *testing.T, r *tierRig) {
		b, content := &stalledSnapshots{Bucket: r.bucket.Bucket}, slices.Clone(r.image)
		r.bucket.Bucket = b
		_, err := r.v.CreateSnapshot(t.Context(), "slow", SnapshotOptions{})
		succeed(t, err)
		r.write(0, 1<<20)
		if time.Sleep(4 * time.Second); b.objects.Load() != 4 {
			t.Errorf("%d objects were uploaded meanwhile", b.objects.Load())
		}
		succeed(t, r.v.Wait(t.Context(), Object))
		r.wantContent(r.openSnapshot("slow").Volume(), content)
	})
}
