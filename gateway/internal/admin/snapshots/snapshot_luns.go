package snapshots

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
)

// resolveSnapshot waits until a snapshot of this site is in the bucket, and describes a LUN of it.
func (a *Service) resolveSnapshot(ctx context.Context, name, snapshot string) (none catalog.LUN, _ error) {
	v, err := a.opt.VolumeByName(name)
	if err == nil {
		err = cmp.Or(a.opt.Volumes.Require(rules.Snapshots), rules.Allow(v.Entry(), rules.Read), a.requireBucket(ctx, v))
	}
	if err != nil {
		return none, err
	}
	s, err := fleet.AskWith(ctx, a.opt.Fleet, v.ID, fleet.Transfer, fleet.Node.WaitSnapshot, snapshot)
	if err != nil {
		return none, err
	}
	id, err := uuid.Parse(s.UUID)
	mapped := catalog.MappedSnapshot{ID: id, Name: s.Name, SizeBytes: s.SizeBytes, BlockSize: v.Entry().BlockSize, Identity: v.Entry().Identity}
	return catalog.LUN{Volume: v.ID, ReadOnly: true, Snapshot: mapped}, err
}

// resolveDrill describes a LUN of a snapshot in another site's bucket, which it only reads.
func (a *Service) resolveDrill(ctx context.Context, from, name, snapshot string) (none catalog.LUN, _ error) {
	location, err := a.opt.VolumeVerbs.ParseSource(from)
	if err != nil {
		return none, err
	}
	bucket, err := a.opt.Buckets.OpenReadOnly(ctx, from)
	if err != nil {
		return none, err
	}
	defer bucket.Close()
	stored, err := a.opt.VolumeVerbs.FindInBucket(ctx, bucket, name)
	if err == nil {
		_, err = buckets.CheckRecords(ctx, bucket, stored.ID, buckets.DiskObstacles...)
		err = cmp.Or(a.opt.VolumeVerbs.CheckReadable(ctx, stored), err)
	}
	if err != nil {
		return none, err
	}
	s, err := stored.Snapshots.Find(snapshot)
	if err != nil && stored.Err != nil {
		return none, base.ExplainSnapshot(name, stored.Err)
	} else if err != nil {
		return none, rules.NotFound(`the bucket has no snapshot %.80q of volume %q: see "isergate bucket inspect"`, snapshot, name).Because(api.ReasonSnapshotNotFound)
	}
	if catalog.CheckVolumeName(stored.Name) != nil { // it appears in commands
		stored.Name = stored.ID.String()
	}
	return catalog.LUN{Volume: stored.ID, ReadOnly: true, Snapshot: catalog.MappedSnapshot{
		ID: s.ID, Name: s.Name, SizeBytes: s.SizeBytes, BlockSize: int32(stored.BlockSize), Bucket: location.String(), VolumeName: stored.Name,
	}}, nil
}

// ResolveLUN describes a LUN of a snapshot: of this site, or in the bucket that from names.
func (a *Service) ResolveLUN(ctx context.Context, from, name, snapshot string) (catalog.LUN, error) {
	switch {
	case name == "" || snapshot == "":
		return catalog.LUN{}, rules.Invalid("a volume and a snapshot are required: use VOLUME@SNAPSHOT")
	case from != "":
		return a.resolveDrill(ctx, from, name, snapshot)
	}
	return a.resolveSnapshot(ctx, name, snapshot)
}

// MapSnapshot returns when this node serves the snapshot. If it cannot, the mapping is removed.
func (a *Service) MapSnapshot(ctx context.Context, target, name, snapshot string, r api.MapLUN) (api.LUN, error) {
	if err := cmp.Or(a.opt.Fleet.Ready(), a.opt.Volumes.Refresh()); err != nil {
		return api.LUN{}, err
	}
	want, err := a.ResolveLUN(ctx, r.From, name, snapshot)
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
	if err = a.ConfirmSnapshot(ctx, lun); err == nil {
		return rules.DescribeLUN(&state, lun), nil
	}
	_, failed := a.opt.Volumes.Update(func(s *catalog.State) error {
		if t, _ := rules.FindTarget(s, target); t != nil && !existed {
			t.LUNs = slices.DeleteFunc(t.LUNs, func(l catalog.LUN) bool { return l == lun })
		}
		return nil
	})
	return api.LUN{}, errors.Join(fmt.Errorf("cannot map snapshot %s: %w", lun.Snapshot.Name, base.ExplainSnapshot(name, err)), failed)
}

// ConfirmSnapshot checks that a snapshot opens, and was not deleted just before it was mapped.
func (a *Service) ConfirmSnapshot(ctx context.Context, lun catalog.LUN) error {
	if err := a.opt.Volumes.AwaitSnapshot(ctx, lun); err != nil || lun.IsDrill() {
		return err
	}
	_, err := fleet.AskWith(ctx, a.opt.Fleet, lun.Volume, fleet.Repeatable, fleet.Node.Snapshot, lun.Snapshot.ID.String())
	return err
}
