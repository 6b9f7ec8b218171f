package cache

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/objectstore"
)

func noMapSpace(op string) error {
	if op == "apply" || op == "drop" {
		return homemap.ErrNoSpace
	}
	return nil
}

func TestSnapshotNeedsNoLocalSpace(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		succeed(t, r.e.Drain(t.Context()))
		r.w.setFault(noMapSpace)
		r.write(r.v, "b._b")
		_, err := r.v.CreateSnapshot(t.Context(), "s", SnapshotOptions{})
		succeed(t, err)
		r.write(r.v, "cccc")
		_, err = r.v.Collect(t.Context(), CollectOptions{})
		succeed(t, err)

		r.crash(nil) // with a saved map from before all that
		r.want(r.v, "cccc")
		succeed(t, r.v.Rollback(t.Context(), "s"))
		r.want(r.v, "b.ab")
	})
}

func TestRollbackWhenTheDiskFillsLate(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		_, err := r.v.CreateSnapshot(t.Context(), "s", SnapshotOptions{})
		succeed(t, err)
		r.write(r.v, "bbbb")
		r.w.setFault(noMapSpace)
		if err := r.v.Rollback(t.Context(), "s"); !errors.Is(err, homemap.ErrNoSpace) || !strings.Contains(err.Error(), "is recorded") {
			t.Fatal(err)
		}
		r.w.setFault(nil)
		succeed(t, r.v.Wait(t.Context(), Object))
		r.want(r.v, "aaaa")
	})
}

func TestOperationsFailInAFullStore(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		ctx := t.Context()
		_, err := r.v.CreateSnapshot(ctx, "s", SnapshotOptions{})
		succeed(t, err)
		clone, err := r.v.Clone(ctx, "s", r.config(2))
		succeed(t, err)
		var full atomic.Bool
		full.Store(true)
		r.w.setFault(func(op string) error {
			if op == "put" && full.Load() {
				return objectstore.ErrFull
			}
			return nil
		})
		r.write(r.v, "bbbb")
		_, cloning := r.v.Clone(ctx, "s", r.config(3))
		_, retiring := r.v.Retire(ctx)
		for i, err := range []error{cloning, retiring, r.v.Rollback(ctx, "s"), clone.Flatten(ctx, nil)} {
			if !errors.Is(err, objectstore.ErrFull) {
				t.Errorf("operation %d: %v", i, err)
			}
		}
		r.want(r.v, "bbbb")
		full.Store(false)
		time.Sleep(time.Minute)
		succeed(t, clone.Flatten(ctx, nil))
	})
}

func TestUnreadableSnapshotPinsOnlyWhatPrecedesIt(t *testing.T) {
	withRig(t, onDemand, func(t *testing.T, r *tierRig) {
		ctx := t.Context()
		_, err := r.v.CreateSnapshot(ctx, "s", SnapshotOptions{})
		succeed(t, err)
		first := append([]byte(nil), r.image...)
		m, err := r.v.snapshotManifest(ctx, "s")
		succeed(t, err)
		clone, err := r.v.Clone(ctx, "s", r.config(2, 2<<20))
		succeed(t, err)
		succeed(t, r.v.DeleteSnapshot(ctx, "s"))
		r.corrupt(m.Key())
		r.fill(0)
		r.fill(0)
		if got := r.collect(CollectOptions{}); got.DeletedBytes < 2<<20 || got.Usage.PinnedBytes < 2<<20 {
			t.Errorf("%+v", got)
		}
		succeed(t, r.e.Forget(ctx, r.v.id, r.bucket, true))
		if n := r.stored(); n > 3<<20 {
			t.Errorf("a purge kept %d bytes", n)
		}
		r.v, r.image = clone, first
		r.chill()
		r.read(0, 2<<20)
	})
}
