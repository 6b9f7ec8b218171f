package volume

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/importpass"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Snapshots returns the volume's snapshots.
func (v *Volume) Snapshots() ([]cache.Snapshot, error) {
	engine, err := v.withSnapshots()
	if err != nil {
		return nil, err
	}
	return engine.Snapshots(), nil
}

// withSnapshots returns the engine if its snapshots are current. Only the owner's are, so other
// nodes return cache.ErrStandby.
func (v *Volume) withSnapshots() (*cache.Volume, error) {
	engine, err := v.Served()
	if err != nil {
		return nil, err
	}
	switch v.Status().State {
	case cache.StateStandby:
		return nil, cache.ErrStandby
	case cache.StateOpening:
		return nil, cache.ErrOpening
	}
	return engine, nil
}

// Snapshot returns a snapshot by name or UUID. It waits for a deletion in progress, so a snapshot
// that it finds after a mapping was committed stays until that is removed.
func (v *Volume) Snapshot(name string) (cache.Snapshot, error) {
	v.deletingSnapshot.Lock()
	defer v.deletingSnapshot.Unlock()
	return v.findSnapshot(name)
}

func (v *Volume) findSnapshot(name string) (cache.Snapshot, error) {
	engine, err := v.withSnapshots()
	if err != nil {
		return cache.Snapshot{}, err
	}
	return engine.FindSnapshot(name)
}

// DeleteSnapshot deletes a snapshot that no LUN maps.
func (v *Volume) DeleteSnapshot(ctx context.Context, name string) error {
	return v.deleteSnapshot(ctx, name, func(*catalog.State, cache.Snapshot) error { return nil })
}

// DeleteSnapshotOnRequest is DeleteSnapshot within the caller's scope and deletion delay.
func (v *Volume) DeleteSnapshotOnRequest(ctx context.Context, name string) error {
	return v.deleteSnapshot(ctx, name, func(state *catalog.State, s cache.Snapshot) (err error) {
		if s.Schedule != "" || state.SnapshotInfo(s.ID).Guarded {
			err = KeepGuard(ctx, "delete snapshot %s@%s, which an administrator has scheduled or retained", v.Name(), s.Name)
		}
		if err != nil {
			return err
		}
		return v.keepSnapshot(ctx, s)
	})
}

func (v *Volume) deleteSnapshot(ctx context.Context, name string, prepare func(*catalog.State, cache.Snapshot) error) error {
	engine, err := v.Served()
	if err != nil {
		return err
	}
	v.deletingSnapshot.Lock()
	defer v.deletingSnapshot.Unlock()
	s, err := v.findSnapshot(name)
	if err == nil {
		err = v.set.Refresh()
	}
	if err != nil {
		return err
	}
	state := v.set.opt.Catalog.State()
	for target, lun := range state.SnapshotLUNs(v.ID) {
		if lun.Snapshot.ID == s.ID {
			return v.errSnapshotMapped(target, lun)
		}
	}
	if err := prepare(&state, s); err != nil {
		return err
	}
	if err = engine.DeleteSnapshot(ctx, s.ID.String()); err == nil {
		v.announceSnapshot(s, "snapshot_deleted", "deleted")
		_ = v.forgetSnapshot(s.ID) // otherwise tidy does
		if s.Schedule == importpass.WholeSchedule {
			v.markUntidy()
		}
	}
	return err
}

func (v *Volume) errSnapshotMapped(target string, lun catalog.LUN) error {
	return api.Errorf(api.CodeConflict, "snapshot %s@%s is mapped: isergate lun unmap %s %d", v.Name(), lun.Snapshot.Name, target, lun.Number).Because(api.ReasonSnapshotMapped)
}

// CreateSnapshot takes a snapshot.
func (v *Volume) CreateSnapshot(ctx context.Context, name string, o cache.SnapshotOptions) (cache.Snapshot, error) {
	engine, err := v.Served()
	if err = cmp.Or(rules.Allow(v.Entry(), rules.Modify), err); err != nil {
		return cache.Snapshot{}, err
	}
	s, err := engine.CreateSnapshot(ctx, name, o)
	if err == nil {
		err = v.refuseIfMixed(ctx, engine, s)
	}
	if err == nil {
		v.announceSnapshot(s, "snapshot_created", "created")
		v.noteTaker(ctx, s)
	}
	return s, err
}

// announceSnapshot only logs scheduled snapshots, which would crowd out all other events.
func (v *Volume) announceSnapshot(s cache.Snapshot, event, verb string) {
	if s.Schedule != "" {
		v.set.opt.Logger.Info("scheduled snapshot", "action", verb, "volume", v.Name(), "snapshot", s.Name)
		return
	}
	v.set.opt.Events.Emit("info", event, v.ID, fmt.Sprintf("snapshot %s@%s was %s", v.Name(), s.Name, verb))
}

// APISnapshot is the API's view of a snapshot.
func APISnapshot(state *catalog.State, of *catalog.Volume, s cache.Snapshot) api.Snapshot {
	return APISnapshots(state, of, []cache.Snapshot{s})[0]
}

// APISnapshots is the API's view of a volume's snapshots. state supplies their mappings and their
// clones' names, and is searched once for all of them.
func APISnapshots(state *catalog.State, of *catalog.Volume, all []cache.Snapshot) []api.Snapshot {
	mapped := map[uuid.UUID][]api.Mapping{}
	for target, lun := range state.SnapshotLUNs(of.ID) {
		m := rules.DescribeMapping(state, target, lun.Number)
		m.ReadOnly = true
		mapped[lun.Snapshot.ID] = append(mapped[lun.Snapshot.ID], m)
	}
	names := map[uuid.UUID]string{}
	if slices.ContainsFunc(all, func(s cache.Snapshot) bool { return len(s.Clones) > 0 }) {
		for i := range state.Volumes {
			names[state.Volumes[i].ID] = state.Volumes[i].Name
		}
	}
	list, volume := make([]api.Snapshot, len(all)), of.ID.String()
	for i, s := range all {
		out := api.Snapshot{
			Name: s.Name, UUID: s.ID.String(), Volume: of.Name, VolumeUUID: volume, Created: s.Time.UTC(),
			SizeBytes: s.SizeBytes, LSN: s.LSN, Level: s.Level.String(), Schedule: s.Schedule, Deleted: s.Deleted, Damage: s.Damage,
			Clones: []string{}, Mappings: append([]api.Mapping{}, mapped[s.ID]...),
			NAA: rules.SnapshotNAA(catalog.LUN{Snapshot: catalog.MappedSnapshot{ID: s.ID, Identity: of.Identity}}),
		}
		info := state.SnapshotInfo(s.ID)
		out.Labels, out.Retain = maps.Clone(info.Labels), info.Retain
		if s.Group != uuid.Nil {
			out.Group = s.Group.String()
		}
		if !s.FreedAt.IsZero() {
			out.FreesBytes = new(s.FreedBytes)
		}
		for _, id := range s.Clones {
			out.Clones = append(out.Clones, cmp.Or(names[id], id.String()))
		}
		out.Trashed = s.Deleted && len(s.Clones) > 0 && trashedClones(state, s) == len(s.Clones)
		list[i] = out
	}
	return list
}

func trashedClones(state *catalog.State, s cache.Snapshot) (n int) {
	for _, id := range s.Clones {
		if clone := state.VolumeByID(id); clone != nil && clone.Trashed() {
			n++
		}
	}
	return n
}

// APIOrigin is the API's view of a clone's parent.
func APIOrigin(state *catalog.State, a volumelog.Ancestor) *api.Origin {
	out := &api.Origin{Volume: a.VolumeName, VolumeUUID: a.Volume.String(), Snapshot: a.SnapshotName, SnapshotUUID: a.Snapshot.String(), Deleted: true}
	if parent := state.VolumeByID(a.Volume); parent != nil {
		out.Volume, out.Deleted = parent.Name, false
	}
	return out
}

func (v *Volume) describeSnapshots(state *catalog.State, out *api.Volume) {
	engine := v.Engine()
	if engine == nil {
		return
	}
	if parent, needed := engine.Origin(); needed {
		out.Origin = APIOrigin(state, parent)
	}
	out.History = APIHistory(engine.History(), time.Now())
	if d := v.Entry().Deferred; !d.HistoryAt.IsZero() {
		out.History.NextSeconds, out.History.NextAt = d.History.Seconds(), d.HistoryAt
	}
	s := engine.SnapshotSummary()
	out.History.Gaps = s.HistoryGaps
	if out.Snapshots = (api.VolumeSnapshots{Count: s.Count, Clones: s.Clones, Damaged: s.Damaged, Latest: s.Latest}); s.Count > 0 {
		out.Snapshots.LatestTime = utc(s.LatestTime)
	}
	if s.Clones > 0 {
		for _, x := range engine.Snapshots() {
			out.Snapshots.TrashedClones += trashedClones(state, x)
		}
	}
	out.Snapshots.NearLimit = rules.NearLimit(s, engine.CloneDepth())
}
