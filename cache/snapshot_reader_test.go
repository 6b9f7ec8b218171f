package cache

import (
	"testing"
)

func TestSnapshotAtAnotherSite(t *testing.T) {
	withFamily(t, func(t *testing.T, r *familyRig) {
		r.snapshot(r.v, "s")
		r.write(r.v, "bbbbb")
		r.settle()
		site := r.elsewhere()
		site.w.setFault(func(op string) error {
			if op == "put" || op == "delete" {
				t.Errorf("the reader made a %s request", op)
			}
			return nil
		})
		reader, err := site.e.OpenSnapshot(t.Context(), site.config(1).Bucket, r.v.id, "s")
		succeed(t, err)
		v := reader.Volume()
		r.want(v, "aaaa.")
		if mapped, n, err := reader.Mapped(t.Context(), 0, 1<<20); !mapped || n != 4*letterBytes || err != nil {
			t.Fatalf("mapped: %v for %d bytes: %v", mapped, n, err)
		}
		wantErrorIs(t, tryPut(t.Context(), v, 0, 512, 1, false), ErrReadOnly)
		wantErrorIs(t, v.Deallocate(t.Context(), []Range{{0, 512}}, false), ErrReadOnly)
		wantErrorIs(t, v.Resize(t.Context(), 8<<20), ErrReadOnly)
		succeed(t, v.Flush(t.Context()))

		id := r.v.Snapshots()[0].ID
		succeed(t, r.v.DeleteSnapshot(t.Context(), "s"))
		r.settle()
		r.want(r.v, "bbbbb")
		site.e.tier.Memory.DropVolume(id)
		_, err = reader.Read(t.Context(), 0, 512)
		wantErrorIs(t, err, ErrUnreadable)
		reader.Close()
		_, err = reader.Read(t.Context(), 0, 512)
		wantErrorIs(t, err, ErrClosed)
		if left, err := site.w.store.Volumes(); len(left) != 0 || err != nil {
			t.Fatalf("maps left in the store: %v, %v", left, err)
		}
	})
}
