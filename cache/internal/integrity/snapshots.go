package integrity

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// DamagedSnapshot is a snapshot that cannot be read in full.
type DamagedSnapshot struct{ Name, Reason string }

// SnapshotDamage returns what a verification or scrub has found wrong with a snapshot, or "".
func (c *Checker) SnapshotDamage(id uuid.UUID) string {
	if reason, found := c.snapshots.Load(id); found {
		return reason.(string)
	}
	return ""
}

// verifySnapshots reads the maps of the snapshots, and checks their objects with intact, once each.
// Damage is recorded, but does not degrade the volume, whose own data it does not affect. If intact
// reads each object in full, a snapshot that passes loses its earlier record.
func (c *Checker) verifySnapshots(ctx context.Context, inFull bool, intact func(volumelog.Position) (bool, error)) (damaged []DamagedSnapshot, err error) {
	good := map[volumelog.Position]bool{}
	for _, s := range c.host.Snapshots().All() {
		err := c.verifySnapshot(ctx, s, func(p volumelog.Position) (ok bool, err error) {
			if !good[p] {
				good[p], err = intact(p)
			}
			return good[p], err
		})
		if err != nil && !home.IsDamage(err) {
			return nil, err
		}
		if err == nil && inFull {
			c.snapshots.Delete(s.ID)
		}
		if err != nil && slices.ContainsFunc(c.host.Snapshots().All(), func(now volumelog.Snapshot) bool { return now.ID == s.ID }) {
			c.snapshots.Store(s.ID, err.Error())
			damaged = append(damaged, DamagedSnapshot{s.Name, err.Error()})
			remedy := "delete the snapshot"
			if s.IsAnchor() {
				remedy = "shorten the volume's history, or wait until this part of it expires"
			}
			c.env.Event("error", "snapshot_damaged", fmt.Sprintf("snapshot %s: %v: put an intact copy of the object back, or %s", s.Name, err, remedy))
		}
	}
	return damaged, nil
}

func (c *Checker) verifySnapshot(ctx context.Context, s volumelog.Snapshot, intact func(volumelog.Position) (bool, error)) error {
	m, err := volumelog.ReadSnapshot(ctx, c.home.Bucket, c.env.ID, s, c.home.Keys)
	if err != nil {
		return err
	}
	objects, err := volumelog.ReadUsage(ctx, c.home.Bucket, m)
	if err != nil {
		return err
	}
	for p := range objects {
		if ok, err := intact(p); !ok {
			return cmp.Or(err, fmt.Errorf("%s is missing or damaged: %w", c.home.ObjectKey(p), objectstore.ErrCorrupt))
		}
	}
	return volumelog.ReadCheckpoint(ctx, c.home.Bucket, m, func(volumelog.Entry) error { return nil })
}
