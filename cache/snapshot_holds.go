package cache

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// maxHoldsEdit bounds the snapshots that one journal note retains or releases.
const maxHoldsEdit = 256

// Holds returns the volume's holds and retained snapshots as of the end of the journal. It does no I/O.
func (v *Volume) Holds() (_ volumelog.Holds, retained []uuid.UUID) {
	t := v.snapshotTable()
	return t.Value().Holds, t.Retained()
}

// SetHolds records holds in the log, and retains the snapshots for which retain returns true. Like a
// snapshot it does not need the bucket. It writes nothing if nothing changes.
func (v *Volume) SetHolds(ctx context.Context, holds volumelog.Holds, retain func(snapshot uuid.UUID) bool) error {
	for holds.Deleted = holds.Deleted.UTC(); ; {
		t, e := v.snapshotTable().Value(), volumelog.TableEdit{Op: volumelog.EditHolds, Holds: holds}
		for _, s := range t.Snapshots {
			switch {
			case s.Deleted, s.Retain == retain(s.ID), len(e.Retain)+len(e.Release) == maxHoldsEdit:
			case s.Retain:
				e.Release = append(e.Release, s.ID)
			default:
				e.Retain = append(e.Retain, s.ID)
			}
		}
		changed := len(e.Retain) + len(e.Release)
		switch {
		case changed == 0 && t.Holds == holds:
			return nil
		case v.snaps.readOnly:
			return ErrReadOnly
		case v.e.FormatLevel() < formatLevel5:
			return errors.New("holds in the log need format level 5: finalize the upgrade first")
		}
		if _, err := v.editTable(ctx, e); err != nil || changed < maxHoldsEdit {
			return err
		}
	}
}
