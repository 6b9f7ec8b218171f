package admin

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/volume"
)

var _ api.SnapshotLabeler = (*Service)(nil)

// ChangeSnapshot implements api.SnapshotLabeler.
func (a *Service) ChangeSnapshot(_ context.Context, name, snapshot string, r api.ChangeSnapshot) (api.Snapshot, error) {
	state := a.opt.Catalog.State()
	if err := rules.Require(&state, rules.SnapshotInfo); err != nil {
		return api.Snapshot{}, err
	}
	return withVolume(a, name, func(v *volume.Volume, _ *cache.Volume) (api.Snapshot, error) {
		s, err := v.ChangeSnapshot(snapshot, r)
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
	state := a.opt.Catalog.State()
	if err := rules.Require(&state, rules.SnapshotInfo); err != nil {
		return nil, err
	}
	if err := catalog.CheckLabels(change.Set); err != nil {
		return nil, invalid("%w", err)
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

func exportSnapshotInfos(s *catalog.State) (out []api.ExportedSnapshot) {
	for _, info := range s.SnapshotInfos {
		out = append(out, api.ExportedSnapshot{UUID: info.ID.String(), VolumeUUID: info.Volume.String(), Labels: info.Labels, Retain: info.Retain})
	}
	return out
}

// snapshotInfos adds the records of snapshots that have none. A volume's owner removes those whose
// snapshot does not exist.
func (m *merge) snapshotInfos(s *catalog.State) error {
	for _, x := range m.request.Export.Snapshots {
		id, err := uuid.Parse(x.UUID)
		if err != nil || id == uuid.Nil {
			return invalid("invalid snapshot UUID %.80q", x.UUID)
		}
		v, err := rules.Find(s, x.VolumeUUID)
		was := s.SnapshotInfo(id) // a restore retains a snapshot, but does not know its labels
		if err != nil || !rules.Allows(v, rules.Manage) || len(was.Labels) > 0 || was.Retain && len(x.Labels) == 0 {
			continue
		}
		x.Retain = x.Retain || was.Retain
		if err := rules.Require(s, rules.SnapshotInfo); err != nil {
			return err
		}
		if err := volume.ChangeSnapshotInfo(s, v.ID, id, api.ChangeSnapshot{Set: x.Labels, Retain: &x.Retain}); err != nil {
			return fmt.Errorf("snapshot %s@%s: %w", v.Name, id, err)
		}
		m.change("snapshot label %s@%s --retain=%t", v.Name, id, x.Retain)
	}
	return nil
}
