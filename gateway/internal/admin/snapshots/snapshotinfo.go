package snapshots

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/volume"
)

// ChangeSnapshot implements api.SnapshotLabeler.
func (a *Service) ChangeSnapshot(ctx context.Context, name, snapshot string, r api.ChangeSnapshot) (api.Snapshot, error) {
	if err := a.opt.Volumes.Require(rules.SnapshotInfo); err != nil {
		return api.Snapshot{}, err
	}
	return base.WithVolume(a.opt.Node, name, func(v *volume.Volume, _ *cache.Volume) (api.Snapshot, error) {
		s, err := v.ChangeSnapshot(ctx, snapshot, r)
		return a.describeSnapshot(v, s), err
	})
}

// takeLabelled runs take, and then labels and retains the snapshots. Repeating the request completes
// one that was interrupted in between.
func (a *Service) takeLabelled(ctx context.Context, labels *api.Labels, retain bool, take func() ([]api.Snapshot, error)) ([]api.Snapshot, error) {
	var change api.ChangeSnapshot
	if labels != nil {
		change.Set = *labels
	}
	if retain {
		change.Retain = &retain
	} else if len(change.Set) == 0 {
		return take()
	}
	if err := a.opt.Volumes.Require(rules.SnapshotInfo); err != nil {
		return nil, err
	}
	if err := catalog.CheckLabels(change.Set); err != nil {
		return nil, rules.Invalid("%w", err)
	}
	taken, err := take()
	if err != nil {
		return nil, err
	}
	for i, s := range taken {
		if err := a.opt.Fleet.AtOwner(ctx, uuid.MustParse(s.VolumeUUID), fleet.Repeatable, func(ctx context.Context, n fleet.Node) (err error) {
			taken[i], err = n.ChangeSnapshot(ctx, s.VolumeUUID, s.UUID, change)
			return err
		}); err != nil {
			return nil, fmt.Errorf("snapshot %s@%s was taken, but not labelled or retained: %w", s.Volume, s.Name, err)
		}
	}
	return taken, nil
}
