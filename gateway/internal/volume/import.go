package volume

import (
	"context"
	"errors"
	"fmt"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// StateImporting is the state of a volume whose image has not arrived in full.
const StateImporting = "importing"

// Import creates a volume that is unusable until fill has put all of its content in the bucket.
// The commit that makes it usable includes the changes of also. After a failure or a crash, the
// reconciler purges the volume.
func (s *Set) Import(ctx context.Context, entry catalog.Volume, fill func() error, also func(*catalog.State) error) error {
	entry.Importer = s.opt.Catalog.State().Node
	end := s.RunImport(entry.ID)
	defer end(ctx)
	return s.runImport(ctx, entry, fill, also)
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
		term := volumelog.Term{Generation: max(v.Entry().Import.Generation, 1)} // a rebuild may have restored it
		err = term.PutDisk(ctx, bucket, id, volumelog.Disk{Incomplete: incomplete})
	}
	if errors.Is(err, volumelog.ErrFenced) {
		return api.Errorf(api.CodeConflict, "the volume was restored or purged elsewhere during its import: %w", err)
	} else if err != nil {
		return api.Errorf(api.CodeUnavailable, "cannot write to the bucket: %w", err)
	}
	return nil
}
