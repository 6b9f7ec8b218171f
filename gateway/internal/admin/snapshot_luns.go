package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/objectstore/backoff"
)

// resolveSnapshot waits until a snapshot of this site is in the bucket, and describes a LUN of it.
func (a *Service) resolveSnapshot(ctx context.Context, name, snapshot string) (none catalog.LUN, _ error) {
	v, err := a.volumeByName(name)
	if err == nil {
		err = cmp.Or(a.opt.Volumes.Require(rules.Snapshots), rules.Allow(v.Entry(), rules.Read), a.requireBucket(ctx, v))
	}
	if err != nil {
		return none, err
	}
	s, err := a.awaitSnapshot(ctx, v.ID, snapshot)
	if err != nil {
		return none, err
	}
	id, err := uuid.Parse(s.UUID)
	mapped := catalog.MappedSnapshot{ID: id, Name: s.Name, SizeBytes: s.SizeBytes, BlockSize: v.Entry().BlockSize, Identity: v.Entry().Identity}
	return catalog.LUN{Volume: v.ID, ReadOnly: true, Snapshot: mapped}, err
}

// awaitSnapshot waits until a snapshot is in the bucket, through a failover if necessary.
func (a *Service) awaitSnapshot(ctx context.Context, id uuid.UUID, snapshot string) (s api.Snapshot, err error) {
	err = a.opt.Fleet.AtOwner(ctx, id, fleet.Transfer, func(ctx context.Context, n fleet.Node) (err error) {
		s, err = n.WaitSnapshot(ctx, id.String(), snapshot)
		return err
	})
	return s, err
}

// resolveDrill describes a LUN of a snapshot in another site's bucket, which it only reads.
func (a *Service) resolveDrill(ctx context.Context, from, name, snapshot string) (none catalog.LUN, _ error) {
	location, err := a.parseSource(from)
	if err != nil {
		return none, err
	}
	bucket, err := a.opt.Buckets.OpenReadOnly(ctx, from)
	if err != nil {
		return none, err
	}
	defer bucket.Close()
	stored, err := a.findInBucket(ctx, bucket, name)
	if err == nil {
		err = cmp.Or(a.checkReadable(ctx, stored), buckets.CheckCopied(ctx, bucket, stored.ID))
	}
	if err != nil {
		return none, err
	}
	s, err := stored.Snapshots.Find(snapshot)
	if err != nil && stored.Err != nil {
		return none, explainSnapshot(name, stored.Err)
	} else if err != nil {
		return none, notFound(`the bucket has no snapshot %.80q of volume %q: see "isergate bucket inspect"`, snapshot, name).Because(api.ReasonSnapshotNotFound)
	}
	if catalog.CheckVolumeName(stored.Name) != nil { // it appears in commands
		stored.Name = stored.ID.String()
	}
	return catalog.LUN{Volume: stored.ID, ReadOnly: true, Snapshot: catalog.MappedSnapshot{
		ID: s.ID, Name: s.Name, SizeBytes: s.SizeBytes, BlockSize: int32(stored.BlockSize), Bucket: location.String(), VolumeName: stored.Name,
	}}, nil
}

func (a *Service) resolveLUN(ctx context.Context, from, name, snapshot string) (catalog.LUN, error) {
	switch {
	case name == "" || snapshot == "":
		return catalog.LUN{}, invalid("a volume and a snapshot are required: use VOLUME@SNAPSHOT")
	case from != "":
		return a.resolveDrill(ctx, from, name, snapshot)
	}
	return a.resolveSnapshot(ctx, name, snapshot)
}

// mapSnapshot returns when this node serves the snapshot. If it cannot, the mapping is removed.
func (a *Service) mapSnapshot(ctx context.Context, target, name, snapshot string, r api.MapLUN) (api.LUN, error) {
	if err := cmp.Or(a.opt.Fleet.Ready(), a.opt.Volumes.Refresh()); err != nil {
		return api.LUN{}, err
	}
	want, err := a.resolveLUN(ctx, r.From, name, snapshot)
	if err != nil {
		return api.LUN{}, err
	}
	var lun catalog.LUN
	var existed bool
	state, err := a.opt.Volumes.Update(func(s *catalog.State) (err error) {
		has := rules.ExistingLUN(s, target, want.Unit(), r.LUN)
		if existed = has != nil && api.IsIdempotent(ctx); existed {
			lun = *has
		} else {
			lun, err = rules.MapLUN(s, target, want, r.LUN)
		}
		return err
	})
	if err != nil {
		return api.LUN{}, err
	}
	if err = a.confirmSnapshot(ctx, lun); err == nil {
		return rules.DescribeLUN(&state, lun), nil
	}
	_, failed := a.opt.Volumes.Update(func(s *catalog.State) error {
		if t, _ := rules.FindTarget(s, target); t != nil && !existed {
			t.LUNs = slices.DeleteFunc(t.LUNs, func(l catalog.LUN) bool { return l == lun })
		}
		return nil
	})
	return api.LUN{}, errors.Join(fmt.Errorf("cannot map snapshot %s: %w", lun.Snapshot.Name, explainSnapshot(name, err)), failed)
}

// confirmSnapshot checks that a snapshot opens, and was not deleted just before it was mapped.
func (a *Service) confirmSnapshot(ctx context.Context, lun catalog.LUN) error {
	if err := a.opt.Volumes.AwaitSnapshot(ctx, lun); err != nil || lun.IsDrill() {
		return err
	}
	return a.opt.Fleet.AtOwner(ctx, lun.Volume, fleet.Repeatable, func(ctx context.Context, n fleet.Node) error {
		_, err := n.Snapshot(ctx, lun.Volume.String(), lun.Snapshot.ID.String())
		return err
	})
}

// exportSnapshot reads the snapshot on this node, so a failover does not affect it.
func (a *Service) exportSnapshot(ctx context.Context, name, snapshot string, read func(diskimage.Source) error) error {
	lun, err := a.resolveLUN(ctx, "", name, snapshot)
	if err != nil {
		return err
	}
	blocks, release, err := a.opt.Volumes.OpenSnapshot(ctx, lun)
	if err != nil {
		return explainSnapshot(name, err)
	}
	defer release()
	state := a.opt.Catalog.State()
	what := &catalog.Volume{ID: lun.Volume, Name: rules.DescribeLUN(&state, lun).Disk()}
	source, finish := a.trackImage("export", what, snapshotImage{blocks, lun.Snapshot.SizeBytes})
	err = read(source)
	finish(err)
	return err
}

type snapshotImage struct {
	blocks volume.Blocks
	size   int64
}

func (s snapshotImage) Size() int64 { return s.size }

func (s snapshotImage) Next(ctx context.Context, off int64) (diskimage.Chunk, error) {
	for pause := backoff.New(10*time.Millisecond, time.Second); ; {
		if c, err := volume.ReadChunk(ctx, s.blocks, off); api.CodeOf(err) != api.CodeTimeout || pause.Wait(ctx) != nil {
			return c, err
		}
	}
}
