package volume

import (
	"context"
	"fmt"
	"maps"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
)

// ChangeSnapshot changes a snapshot's record in the catalogue.
func (v *Volume) ChangeSnapshot(ctx context.Context, name string, r api.ChangeSnapshot) (cache.Snapshot, error) {
	v.deletingSnapshot.Lock()
	defer v.deletingSnapshot.Unlock()
	s, err := v.findSnapshot(name)
	if err != nil {
		return s, err
	}
	if r.Retain != nil && *r.Retain && s.Schedule != "" {
		return s, api.Errorf(api.CodeConflict, "snapshot %s@%s belongs to the schedule %s, which deletes it: use a manual snapshot", v.Name(), s.Name, s.Schedule)
	}
	_, err = v.set.Update(func(state *catalog.State) error {
		if entry := state.VolumeByID(v.ID); entry == nil || entry.Deleting != nil {
			return v.errDeleted()
		}
		if r.Retain != nil && !*r.Retain && state.SnapshotInfo(s.ID).Guarded {
			if err := KeepGuard(ctx, "release snapshot %s@%s, which an administrator has retained", v.Name(), s.Name); err != nil {
				return err
			}
		}
		return ChangeSnapshotInfo(state, v.ID, s.ID, r, api.ScopeOf(ctx) == api.Scope{})
	})
	return s, err
}

// ChangeSnapshotInfo applies a request to a draft of the catalogue. With guard, retaining the snapshot
// also guards it against scoped tokens.
func ChangeSnapshotInfo(s *catalog.State, volume, snapshot uuid.UUID, r api.ChangeSnapshot, guard bool) error {
	was := s.SnapshotInfo(snapshot)
	info := catalog.SnapshotInfo{ID: snapshot, Volume: volume, Labels: map[string]string{}, Retain: was.Retain, Guarded: was.Guarded, TakenBy: was.TakenBy}
	maps.Copy(info.Labels, was.Labels)
	for _, key := range r.Remove {
		delete(info.Labels, key)
	}
	maps.Copy(info.Labels, r.Set)
	if r.Retain != nil {
		info.Retain = *r.Retain
		info.Guarded = info.Retain && (was.Guarded || guard && rules.Require(s, rules.DeletionDelay) == nil)
	}
	if err := catalog.CheckLabels(info.Labels); err != nil {
		return api.Errorf(api.CodeInvalid, "%w", err)
	}
	if s.SetSnapshotInfo(info); s.CountMarkedSnapshots() > catalog.MaxSnapshotInfos {
		return api.Errorf(api.CodeConflict, "the limit of %d labelled or retained snapshots is reached: delete one", catalog.MaxSnapshotInfos).Because(api.ReasonLimitReached)
	}
	return nil
}

// noteTaker records which token has just taken a snapshot. Without the record, the snapshot's
// deletion is announced, so a failure is safe. A scoped token's deletions are never announced, and a
// login link acts for the node's administrator.
func (v *Volume) noteTaker(ctx context.Context, s cache.Snapshot) {
	token := api.CallerOf(ctx).Name
	if token == "" || token == api.LoginLinkCaller || api.ScopeOf(ctx) != (api.Scope{}) || s.Schedule != "" {
		return
	}
	if rules.Require(new(v.set.opt.Catalog.State()), rules.SnapshotTakers) != nil {
		return
	}
	if _, err := v.set.Update(func(state *catalog.State) error {
		if state.VolumeByID(v.ID) == nil {
			return v.errDeleted()
		}
		if len(state.SnapshotInfos) >= catalog.MaxSnapshotInfos {
			return fmt.Errorf("the catalogue already describes %d snapshots", len(state.SnapshotInfos))
		}
		info := state.SnapshotInfo(s.ID)
		info.ID, info.Volume, info.TakenBy = s.ID, v.ID, token
		state.SetSnapshotInfo(info)
		return nil
	}); err != nil {
		v.set.opt.Logger.Warn("cannot record the token of a snapshot, so deletion_delay will announce its deletion", "volume", v.Name(), "snapshot", s.Name, "err", err)
	}
	if _, err := v.findSnapshot(s.ID.String()); err != nil { // it may have been deleted meanwhile
		v.markUntidy()
	}
}

// forgetSnapshot removes the record of a deleted snapshot.
func (v *Volume) forgetSnapshot(id uuid.UUID) error {
	if state := v.set.opt.Catalog.State(); state.SnapshotInfo(id).ID != id {
		return nil
	}
	reached("snapshot: deleted")
	_, err := v.set.Update(func(s *catalog.State) error {
		s.SetSnapshotInfo(catalog.SnapshotInfo{ID: id, Volume: v.ID})
		return nil
	})
	if err != nil {
		v.markUntidy()
	}
	return err
}

// CheckRetained refuses to take retained snapshots away. Lost alone leaves them in the bucket, and
// is the only way to delete a volume that is not served.
func CheckRetained(entry *catalog.Volume, r api.DeleteVolume) error {
	if entry.Retained == 0 || r.Lost && !r.Purge {
		return nil
	}
	return api.Errorf(api.CodeConflict, `volume %s has retained snapshots: delete them first, or use --purge-after, which waits for them`, entry.Name).Because(api.ReasonSnapshotRetained)
}
