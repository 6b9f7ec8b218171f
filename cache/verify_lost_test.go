package cache

import (
	"slices"
	"testing"
	"time"
)

// snapshotNewBlock overwrites the first block, takes snapshot s, and returns the block's object.
func (r *tierRig) snapshotNewBlock() (key string) {
	r.write(0, 4096)
	succeed(r.t, r.v.Wait(r.t.Context(), Object))
	key = r.logKey(r.v.Uploaded().Position.Seq - 1)
	r.snapshot("s")
	return key
}

func TestVerifyFindsThatACloneBeginsWithALostObject(t *testing.T) {
	withRig(t, onDemand, func(t *testing.T, r *tierRig) {
		key := r.snapshotNewBlock()
		var err error
		r.v, err = r.v.Clone(t.Context(), "s", r.config(2, int64(len(r.image))))
		succeed(t, err)
		r.write(0, 4096)
		succeed(t, r.v.Wait(t.Context(), Object))
		succeed(t, r.v.home.Bucket.Delete(t.Context(), key))
		_, err = r.v.Verify(t.Context())
		succeed(t, err)
		_, err = r.v.TryRestore(t.Context(), r.v.home.Bucket, r.v.Uploaded().Receipt(r.v.ID()))
		succeed(t, err)
	})
}

func TestOverwrittenDamageStaysKnownForASnapshot(t *testing.T) {
	withRig(t, onDemand, func(t *testing.T, r *tierRig) {
		succeed(t, r.v.home.Bucket.Delete(t.Context(), r.snapshotNewBlock()))
		r.wantFirstBlockLost()
		r.write(0, 4096)
		succeed(t, r.v.Wait(t.Context(), Object))
		if all := r.v.Snapshots(); !slices.ContainsFunc(all, func(s Snapshot) bool { return s.Damage != "" }) {
			t.Errorf("snapshots %+v", all)
		}
	})
}

func TestRecoveryCheckIgnoresDamageThatIsGone(t *testing.T) {
	withRig(t, onDemand, func(t *testing.T, r *tierRig) {
		ctx, b, key := t.Context(), r.v.home.Bucket, r.snapshotNewBlock()
		body, err := b.Get(ctx, key, 1<<20)
		succeed(t, err)
		succeed(t, b.Delete(ctx, key))
		r.wantFirstBlockLost()
		time.Sleep(time.Hour) // rechecks become rare
		succeed(t, b.PutIfAbsent(ctx, key, body))
		_, err = r.v.TryRestore(ctx, b, r.v.Uploaded().Receipt(r.v.ID()))
		succeed(t, err)
	})
}

func (r *tierRig) wantFirstBlockLost() {
	r.chill()
	if _, err := r.v.Read(r.t.Context(), 0, 4096); err == nil {
		r.t.Fatal("the lost block is readable")
	}
}
