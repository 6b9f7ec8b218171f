package volume

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// StateImporting is the state of a volume whose image has not arrived in full.
const StateImporting = "importing"

// cleanupWait bounds how long a failed import waits for its name to be free again.
const cleanupWait = 10 * time.Second

// Import creates a volume that is unusable until fill has put all of its content in the bucket.
// The commit that makes it usable includes the changes of also. After a failure or a crash, the
// reconciler purges the volume.
func (s *Set) Import(ctx context.Context, entry catalog.Volume, fill func() error, also func(*catalog.State) error) error {
	entry.Importer = s.opt.Catalog.State().Node
	s.importing.Store(entry.ID, true)
	err := s.runImport(ctx, entry, fill, also)
	s.importing.Delete(entry.ID)
	if v := s.Get(entry.ID); v != nil && err != nil {
		v.wake()
		ctx, cancel := context.WithTimeout(ctx, cleanupWait)
		defer cancel()
		_ = s.await(ctx, v.unlisted.Load) // the reconciler continues either way
	}
	return err
}

func (s *Set) runImport(ctx context.Context, entry catalog.Volume, fill func() error, also func(*catalog.State) error) error {
	protected := entry.Protected
	entry.Protected = false // until the end, so that an unfinished import can be deleted
	if err := s.Create(entry, func(state *catalog.State) error {
		draft := state.Clone() // refuse now what would fail at the end
		draft.VolumeByID(entry.ID).Importer = uuid.Nil
		return also(&draft)
	}); err != nil {
		return err
	}
	if err := s.markIncomplete(ctx, entry.ID, true); err != nil {
		return err
	}
	if err := fill(); err != nil {
		return err
	}
	if err := s.markIncomplete(ctx, entry.ID, false); err != nil {
		return err
	}
	_, err := s.Update(func(state *catalog.State) error {
		now := state.VolumeByID(entry.ID)
		if now == nil || now.Deleting != nil {
			return errImportCancelled
		}
		now.Importer, now.Protected = uuid.Nil, protected
		return also(state)
	})
	if err == nil {
		s.opt.Events.Emit("info", "volume_imported", entry.ID, fmt.Sprintf("volume %s was imported", entry.Name))
	}
	return err
}

var errImportCancelled = api.Errorf(api.CodeConflict, "the volume was deleted during its import")

// markIncomplete keeps another site from restoring half an image.
func (s *Set) markIncomplete(ctx context.Context, id uuid.UUID, incomplete bool) error {
	v := s.Get(id)
	if v == nil || v.purging() {
		return errImportCancelled
	}
	bucket, err := s.opt.Buckets.Open(ctx, v.Entry().Bucket)
	if err == nil {
		err = volumelog.Term{Generation: 1}.PutDisk(ctx, bucket, id, volumelog.Disk{Incomplete: incomplete})
	}
	if errors.Is(err, volumelog.ErrFenced) {
		return api.Errorf(api.CodeConflict, "the volume was restored or purged elsewhere during its import: %w", err)
	} else if err != nil {
		return api.Errorf(api.CodeUnavailable, "cannot write to the bucket: %w", err)
	}
	return nil
}

// abandonImport marks the volume for a purge if this node began its import and no longer runs it.
// An import in passes stays, to be resumed.
func (v *Volume) abandonImport() error {
	s, entry := v.set, v.Entry()
	if _, running := s.importing.Load(v.ID); running || !entry.Importing() || entry.Import.Updatable || entry.Deleting != nil || entry.Importer != s.opt.Catalog.State().Node {
		return nil
	}
	finished := errors.New("finished meanwhile")
	_, err := s.Update(func(state *catalog.State) error {
		now := state.VolumeByID(v.ID)
		if now == nil || !now.Importing() {
			return finished
		}
		now.Deleting = &catalog.Deletion{Purge: true}
		return nil
	})
	if err == nil {
		s.opt.Events.Emit("warning", "import_abandoned", v.ID, fmt.Sprintf("the import of volume %s did not finish; the volume is being deleted", entry.Name))
	} else if errors.Is(err, finished) {
		return nil
	}
	return err
}
