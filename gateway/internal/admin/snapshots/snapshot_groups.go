package snapshots

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/snapshot"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// CreateGroupSnapshot implements api.SnapshotService.
func (a *Service) CreateGroupSnapshot(ctx context.Context, r api.CreateGroupSnapshot) ([]api.Snapshot, error) {
	state := a.opt.Catalog.State()
	ids, err := findGroup(&state, r.Volumes)
	if err = cmp.Or(a.checkNewSnapshot(r.Name), err); err != nil {
		return nil, err
	}
	return a.takeLabelled(ctx, &r.Labels, r.Retain, func() ([]api.Snapshot, error) { return a.group(ids).Take(ctx, r.Name, "") })
}

func findGroup(s *catalog.State, names []string) (ids []uuid.UUID, _ error) {
	if len(names) == 0 || len(names) > api.MaxGroup {
		return nil, rules.Invalid("a group cannot have %d volumes: use 1 to %d", len(names), api.MaxGroup)
	}
	for _, name := range names {
		entry, err := rules.Find(s, name)
		if err != nil {
			return nil, err
		}
		if slices.Contains(ids, entry.ID) {
			return nil, rules.Invalid("volume %s is named twice", entry.Name)
		}
		ids = append(ids, entry.ID)
	}
	return ids, nil
}

func (a *Service) group(ids []uuid.UUID) (g snapshot.Group) {
	for _, id := range ids {
		g = append(g, snapshot.Member{Volume: id.String(), Owner: groupOwner{a.opt.Fleet, id}})
	}
	return g
}

// groupOwner implements snapshot.Owner with the current owner of a volume.
type groupOwner struct {
	fleet *fleet.Fleet
	id    uuid.UUID
}

func (o groupOwner) Snapshots(ctx context.Context, _ string) ([]api.Snapshot, error) {
	return fleet.Ask(ctx, o.fleet, o.id, fleet.Repeatable, fleet.Node.Snapshots)
}

func (o groupOwner) DeleteSnapshot(ctx context.Context, volume, snapshot string) error {
	return o.fleet.AtOwner(ctx, o.id, fleet.Immediate, func(ctx context.Context, n fleet.Node) error { return n.DeleteSnapshot(ctx, volume, snapshot) })
}

func (o groupOwner) SnapshotStep(ctx context.Context, _ string, r api.SnapshotStep) (api.Snapshot, error) {
	mode := fleet.Immediate // a failover takes longer than the other volumes hold their writes
	if r.Action == api.StepAbort {
		mode = fleet.Repeatable
	}
	return fleet.AskWith(ctx, o.fleet, o.id, mode, fleet.Node.SnapshotStep, r)
}

// SnapshotStep implements api.SnapshotService.
func (a *Service) SnapshotStep(ctx context.Context, name string, r api.SnapshotStep) (api.Snapshot, error) {
	group, _ := uuid.Parse(r.Group)
	return base.WithVolume(a.opt.Node, name, func(v *volume.Volume, engine *cache.Volume) (none api.Snapshot, _ error) {
		switch r.Action {
		case api.StepHold:
			err := engine.HoldWrites(group, snapshot.HoldLimit)
			if errors.Is(err, cache.ErrBusy) {
				err = rules.Conflict("volume %s is in another group snapshot: retry", v.Name()).Because(api.ReasonInProgress)
			}
			return none, err
		case api.StepTake:
			s, err := v.CreateSnapshot(ctx, r.Name, cache.SnapshotOptions{Group: group, Schedule: r.Schedule})
			return a.describeSnapshot(v, s), err
		case api.StepAbort:
			engine.ReleaseWrites(group)
			s, err := v.Snapshot(r.Name)
			if err == nil && group != uuid.Nil && s.Group == group {
				err = v.DeleteSnapshot(ctx, s.ID.String())
			}
			if errors.Is(err, volumelog.ErrNoSnapshot) {
				err = nil
			}
			return none, err
		case api.StepRelease:
			if clone, err := uuid.Parse(r.Name); err == nil { // older nodes name none
				return none, engine.ReleaseClonesAmong(ctx, clone)
			}
			return none, engine.ReleaseClones(ctx)
		}
		return none, rules.Invalid("unknown action %q", r.Action)
	})
}
