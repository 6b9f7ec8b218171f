package cache

import (
	"slices"
	"testing"
)

// loseSnapshotData takes snapshot s, and returns a function that deletes the object with its first block.
func (r *tierRig) loseSnapshotData() (lose func()) {
	r.write(0, 4096)
	succeed(r.t, r.v.Wait(r.t.Context(), Object))
	key := r.logKey(r.v.Uploaded().Position.Seq - 1)
	r.snapshot("s")
	return func() { succeed(r.t, r.v.home.Bucket.Delete(r.t.Context(), key)) }
}

func TestVerifyFindsThatACloneBeginsWithALostObject(t *testing.T) {
	withRig(t, onDemand, func(t *testing.T, r *tierRig) {
		lose := r.loseSnapshotData()
		var err error
		r.v, err = r.v.Clone(t.Context(), "s", r.config(2, int64(len(r.image))))
		succeed(t, err)
		r.write(0, 4096)
		succeed(t, r.v.Wait(t.Context(), Object))
		lose()
		_, err = r.v.Verify(t.Context())
		succeed(t, err)
		_, err = r.v.TryRestore(t.Context(), r.v.home.Bucket, r.v.Uploaded().Receipt(r.v.ID()))
		succeed(t, err)
	})
}

func TestOverwrittenDamageStaysKnownForASnapshot(t *testing.T) {
	withRig(t, onDemand, func(t *testing.T, r *tierRig) {
		r.loseSnapshotData()()
		r.chill()
		if _, err := r.v.Read(t.Context(), 0, 4096); err == nil {
			t.Fatal("the lost block is readable")
		}
		r.write(0, 4096)
		succeed(t, r.v.Wait(t.Context(), Object))
		if all := r.v.Snapshots(); !slices.ContainsFunc(all, func(s Snapshot) bool { return s.Damage != "" }) {
			t.Errorf("snapshots %+v", all)
		}
	})
}
