package cache

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// DamagedSnapshot is a snapshot that cannot be read in full.
type DamagedSnapshot struct {
	Name   string
	Reason string // names the first missing or corrupt object
}

// verifySnapshots reads the maps of the snapshots, and checks their objects with intact, once each.
// Damage is recorded, but does not degrade the volume, whose own data it does not affect. If intact
// reads each object in full, a snapshot that passes loses its earlier record.
func (v *Volume) verifySnapshots(ctx context.Context, inFull bool, intact func(volumelog.Position) (bool, error)) (damaged []DamagedSnapshot, err error) {
	good := map[volumelog.Position]bool{}
	for _, s := range v.storedTable().All() {
		err := v.verifySnapshot(ctx, s, func(p volumelog.Position) (ok bool, err error) {
			if !good[p] {
				good[p], err = intact(p)
			}
			return good[p], err
		})
		if err != nil && !isBucketDamage(err) {
			return nil, err
		}
		if err == nil && inFull {
			v.snaps.damage.Delete(s.ID)
		}
		if err != nil && slices.ContainsFunc(v.storedTable().All(), func(now volumelog.Snapshot) bool { return now.ID == s.ID }) {
			v.snaps.damage.Store(s.ID, err.Error())
			damaged = append(damaged, DamagedSnapshot{s.Name, err.Error()})
			v.event("error", "snapshot_damaged", fmt.Sprintf("snapshot %s: %v: put an intact copy of the object back, or delete the snapshot", s.Name, err))
		}
	}
	return damaged, nil
}

func (v *Volume) verifySnapshot(ctx context.Context, s volumelog.Snapshot, intact func(volumelog.Position) (bool, error)) error {
	m, err := volumelog.ReadSnapshot(ctx, v.bucket(), v.id, s, v.keys)
	if err != nil {
		return err
	}
	objects, err := volumelog.ReadUsage(ctx, v.bucket(), m)
	if err != nil {
		return err
	}
	for p := range objects {
		if ok, err := intact(p); !ok {
			return cmp.Or(err, fmt.Errorf("%s: %w", volumelog.LogKey(v.objectVolume(p.Epoch), p), objectstore.ErrCorrupt))
		}
	}
	return volumelog.ReadCheckpoint(ctx, v.bucket(), m, func(volumelog.Entry) error { return nil })
}
