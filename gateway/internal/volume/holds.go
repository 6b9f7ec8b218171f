package volume

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
)

// Holds are protection, the trash and retained snapshots. Requests change them in the catalogue, and
// the owner copies them to the volume's log. A site that gets the volume takes them from there.

// holdsTimeout bounds the wait for the journal or an upload, during which the worker does nothing else.
const holdsTimeout = 3 * time.Second

func (s *Set) storesHolds() bool {
	return rules.Require(&catalog.State{Level: uint8(s.opt.Engine.FormatLevel())}, rules.StoredHolds) == nil
}

// StoreHolds journals the catalogue's holds, if this node serves the volume and its log lacks them.
func (v *Volume) StoreHolds(ctx context.Context) error {
	engine := v.Engine()
	if engine == nil || engine.Encoding().Locked || !v.set.storesHolds() || !v.Copy.Assigned() {
		return nil
	}
	v.storingHolds.Lock()
	defer v.storingHolds.Unlock()
	state := v.set.opt.Catalog.State()
	entry := state.VolumeByID(v.ID)
	if now := engine.Status().State; entry == nil || now != cache.StateAvailable && now != cache.StateDegraded {
		return nil // tidy wakes the worker once the volume is served
	}
	holds, _ := engine.Holds()
	if holds.Protected = entry.Protected; entry.Trashed() {
		holds.Deleted, holds.UndeletedAs = entry.Trash.Deleted, ""
	} else if holds.Trashed() {
		holds.UndeletedAs = entry.Name
	}
	ctx, cancel := context.WithTimeout(ctx, holdsTimeout)
	defer cancel()
	if err := engine.SetHolds(ctx, holds, func(id uuid.UUID) bool { return state.SnapshotInfo(id).Retain }); err != nil {
		return fmt.Errorf("cannot record the holds of volume %s: %w", entry.Name, err)
	}
	return nil
}

// Inherited is what a promotion knows about a volume beside its entry.
type Inherited struct {
	Snapshots []catalog.SnapshotInfo
	// Planned means that the former site has handed the volume over, so its configuration is current.
	Planned bool
	// FirstImport has an unfinished first import listed as an interrupted one, instead of refused.
	FirstImport bool
}

// apply gives a restored volume's entry its holds, and returns the records of its snapshots. Without a
// handover either source may be outdated, so the holds of both count, and no purge is due.
func (in Inherited) apply(site *catalog.State, entry *catalog.Volume, restored *cache.Volume) []catalog.SnapshotInfo {
	if rules.Require(site, rules.Protection, rules.SnapshotInfo) != nil {
		return nil
	}
	var records catalog.State
	for _, info := range in.Snapshots {
		if rules.Require(site, rules.SnapshotTakers) != nil {
			info.TakenBy = ""
		}
		records.SetSnapshotInfo(info)
	}
	if holds, retained := restored.Holds(); !in.Planned {
		for _, id := range retained {
			was := records.SnapshotInfo(id)
			records.SetSnapshotInfo(catalog.SnapshotInfo{ID: id, Volume: entry.ID, Labels: was.Labels, Retain: true, Guarded: was.Guarded, TakenBy: was.TakenBy})
		}
		if name := holds.UndeletedAs; entry.Trashed() && name != "" && holds.Deleted.Equal(entry.Trash.Deleted) {
			if entry.Trash = (catalog.Trash{}); site.Volume(name) == nil && catalog.CheckVolumeName(name) == nil {
				entry.Name = name
			}
		}
		entry.Protected = entry.Protected || holds.Protected
		entry.SuspendPurge()
	}
	entry.Retained = len(slices.DeleteFunc(slices.Clone(records.SnapshotInfos), func(x catalog.SnapshotInfo) bool { return !x.Retain }))
	return records.SnapshotInfos
}
