package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// A clone is in the bucket before it is listed. Meanwhile the data directory has a file with this
// prefix and the clone's UUID, which holds the URL of the bucket.
const intentClone = "cloning-"

func (s *Set) cloneIntent(id uuid.UUID) string {
	return filepath.Join(s.opt.DataDir, intentClone+id.String())
}

// Clone creates and lists a clone of a snapshot. The reconciler then opens it. A clone that is
// interrupted before it is listed is purged.
func (v *Volume) Clone(ctx context.Context, from cache.Snapshot, entry catalog.Volume) error {
	s := v.set
	release, err := s.reserve(entry)
	if err != nil {
		return err
	}
	abandoned := false
	defer func() {
		if release(); abandoned {
			s.abandonClone(entry.ID)
		}
	}()
	if err := s.admit(ctx, entry); err != nil {
		return err
	}
	if err := writeSynced(s.cloneIntent(entry.ID), entry.Bucket); err != nil {
		return err
	}
	if err := v.runClone(ctx, from, entry); err != nil {
		abandoned = !errors.Is(err, catalog.ErrUncertain) // it may still be listed; the next start decides
		return err
	}
	reached("clone: listed")
	_ = os.Remove(s.cloneIntent(entry.ID)) // otherwise the next start does
	if !entry.Trashed() {                  // keepCopy has its own event
		s.opt.Events.Emit("info", "volume_cloned", entry.ID, fmt.Sprintf("volume %s was cloned from %s@%s", entry.Name, v.Name(), from.Name))
	}
	s.Reconcile()
	v.flattenIfDeep() // it is a parent now
	return nil
}

func writeSynced(path, text string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Sync(), f.Close(), vfs.OS().SyncDir(filepath.Dir(path)))
}

func (v *Volume) runClone(ctx context.Context, from cache.Snapshot, entry catalog.Volume) error {
	reached("clone: intent written")
	parent, err := v.Served()
	if err != nil {
		return err
	}
	config, err := v.set.config(ctx, &entry)
	if err != nil {
		return api.Errorf(api.CodeUnavailable, "%w", err)
	}
	if config.Policy.Validate(false) != nil { // it has no replicas until it is listed
		config.Policy = cache.DefaultPolicy
	}
	if _, err := parent.Clone(ctx, from.ID.String(), config); err != nil {
		return err
	}
	reached("clone: created")
	epoch, err := v.set.opt.Engine.Detach(ctx, entry.ID)
	if err != nil {
		return err
	}
	reached("clone: detached")
	if err := v.set.freeName(entry.Name); err != nil {
		return err
	}
	v.set.pins.parents.Store(entry.ID, v.ID)
	return v.set.opt.Ownership.Import(entry, epoch)
}

// abandonClones cleans up after the clones that the previous process began.
func (s *Set) abandonClones() {
	files, _ := os.ReadDir(s.opt.DataDir) // the next start tries again
	for _, f := range files {
		text, found := strings.CutPrefix(f.Name(), intentClone)
		if id, err := uuid.Parse(text); found && err == nil {
			s.abandonClone(id)
		}
	}
}

func (s *Set) abandonClone(id uuid.UUID) {
	s.term.Once(jobs.Job{Name: "clone-cleanup", Retry: minRetry, MaxRetry: maxRetry, Run: func(ctx context.Context) error {
		err := s.purgeUnlisted(ctx, id)
		if err == nil || errors.Is(err, volumelog.ErrNotOwner) {
			err = s.unpin(ctx, id)
		}
		if err != nil {
			return fmt.Errorf("clone %s: %w", id, err)
		}
		_ = os.Remove(s.cloneIntent(id)) // otherwise the next start does
		return nil
	}})
}

// unpin releases an abandoned clone's snapshot if this node owns it. Otherwise "volume gc" does, or
// automatic collection once the snapshot is deleted.
func (s *Set) unpin(ctx context.Context, clone uuid.UUID) error {
	pins := func(x cache.Snapshot) bool { return slices.Contains(x.Clones, clone) }
	for _, v := range s.All() {
		if err := s.await(ctx, v.attempted); err != nil {
			return err
		}
		if engine := v.Engine(); engine != nil && v.Copy.Assigned() && slices.ContainsFunc(engine.Snapshots(), pins) {
			if err := engine.ReleaseClones(ctx); err != nil && !errors.Is(err, cache.ErrFenced) {
				return cmp.Or(v.checkServed(), err)
			}
		}
	}
	return nil
}

// purgeUnlisted purges a clone that was never used. An unlisted one may also have been listed,
// written and deleted while this node was down: the bucket must keep that.
func (s *Set) purgeUnlisted(ctx context.Context, id uuid.UUID) error {
	url, err := os.ReadFile(s.cloneIntent(id))
	if err != nil || len(url) == 0 {
		return err
	}
	release, err := s.reserve(catalog.Volume{ID: id, Name: id.String()})
	if err != nil {
		return err
	}
	defer release()
	if err := s.Refresh(); err != nil {
		return err
	}
	view := s.opt.Ownership.View()
	if !view.Current {
		return jobs.Wait(errors.New("the catalogue is not current yet"))
	} else if view.Catalog.VolumeByID(id) != nil {
		return nil
	}
	if err := s.opt.Engine.Forget(ctx, id, nil, false); err != nil {
		return err
	}
	bucket, err := s.opt.Buckets.Open(ctx, string(url))
	if err != nil {
		return err
	}
	stored, err := volumelog.Inspect(ctx, bucket, id, false)
	switch origin, _ := stored.Snapshots.Origin(); {
	case errors.Is(err, volumelog.ErrPurged): // an earlier attempt may not have finished
	case errors.Is(err, volumelog.ErrNoVolume):
		return nil
	case err != nil:
		return err
	case stored.Err != nil || stored.LSN != origin.LSN || stored.Epoch != origin.Position.Epoch+1:
		return nil
	}
	_, err = volumelog.PurgeOwned(ctx, bucket, id, volumelog.Owner{Nodes: []uuid.UUID{view.Catalog.Node}, Epoch: stored.Epoch, Generation: stored.Generation})
	return err
}
