package repoint

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// withDeletedClone adds a clone that the catalogue does not list, and copies the bucket. The clone
// then gets another write. As after an older release, no record of its deletion exists.
func withDeletedClone(t *testing.T) (r, deleted *rig) {
	r = newCloneRig(t)
	deleted = &rig{T: t, id: uuid.New()}
	var err error
	deleted.volume, err = r.clone(deleted.id)
	r.must(err)
	_, err = (&volumelog.Mirror{From: r.old, To: r.copied}).Run(t.Context())
	r.must(errors.Join(err, deleted.upload()))
	return r, deleted
}

func (r *rig) repoint() api.Repointed {
	r.Helper()
	done, err := r.service.RepointBucket(r.Context(), request)
	r.must(err)
	return done
}

func (r *rig) wantCopied(done api.Repointed, deleted *rig) {
	r.Helper()
	r.must(volumelog.CheckCopy(r.Context(), r.copied, deleted.id, deleted.volume.Uploaded(), volumelog.DepthPayloads))
	if len(done.Copied) != 1 || len(done.Warnings) > 0 {
		r.Errorf("%+v", done)
	}
}

func (r *rig) wantWarning(done api.Repointed, id uuid.UUID, text string) {
	r.Helper()
	named := func(w string) bool { return strings.Contains(w, id.String()) && strings.Contains(w, text) }
	if len(done.Copied) > 0 || !slices.ContainsFunc(done.Warnings, named) {
		r.Errorf("no warning with %q: %+v", text, done)
	}
}

func TestVolumeDeletedDuringTheCommandMovesWhole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, deleted := withDeletedClone(t)
		r.beforeCommit = sync.OnceValue(deleted.upload)
		r.wantCopied(r.repoint(), deleted)
	})
}

func TestDamagedDeletedVolumeIsNamedAndMovesAfterItsRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, deleted := withDeletedClone(t)
		last := deleted.volume.Uploaded().Position
		key := volumelog.LogKey(deleted.id, volumelog.Position{Epoch: last.Epoch, Seq: last.Seq - 1})
		body, err := r.old.Get(t.Context(), key, 1<<20)
		r.must(errors.Join(err, r.old.Delete(t.Context(), key), r.old.PutIfAbsent(t.Context(), key, body[:100])))
		r.wantWarning(r.repoint(), deleted.id, "bucket copy")

		r.wantHome(r.copied) // a copy of the whole bucket is refused from now on
		r.must(errors.Join(r.old.Delete(t.Context(), key), r.old.PutIfAbsent(t.Context(), key, body)))
		r.wantCopied(r.repoint(), deleted)
	})
}

func TestDeletedVolumeIsNamedIfTheOldBucketIsUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, deleted := withDeletedClone(t)
		r.must(r.old.Close())
		r.wantWarning(r.repoint(), deleted.id, "may be stale")
	})
}

func TestVolumePurgedOnlyInTheNewBucketIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, deleted := withDeletedClone(t)
		_, err := volumelog.PurgeDeleted(t.Context(), r.copied, deleted.id, true)
		r.must(err)
		r.wantWarning(r.repoint(), deleted.id, "only s3://old still holds it")
	})
}
