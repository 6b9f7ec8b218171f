package volumelog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
)

// ErrHeld means that a purge was refused because of what the volume's log records.
var ErrHeld = errors.New("the bucket records a hold")

// Holds is what a volume's log says about purging it, beside its retained snapshots and the pins
// of its clones. It needs format level 5. Clones do not inherit it.
type Holds struct {
	Protected bool `json:"protected,omitempty"`
	// Deleted identifies the last time that the volume was put into the trash.
	Deleted time.Time `json:"deleted,omitzero"`
	// UndeletedAs is the name under which it has left the trash since, or empty.
	UndeletedAs string `json:"undeleted_as,omitempty"`
}

// Trashed reports whether the volume waits for its purge.
func (h Holds) Trashed() bool { return !h.Deleted.IsZero() && h.UndeletedAs == "" }

// Retained returns the snapshots that prevent a purge.
func (t *SnapshotTable) Retained() (ids []uuid.UUID) {
	for _, s := range t.All() {
		if s.Retain && !s.Deleted {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

func (t *SnapshotTable) setHolds(e TableEdit) {
	t.Holds = e.Holds
	for i := range t.Snapshots {
		s := &t.Snapshots[i]
		s.Retain = slices.Contains(e.Retain, s.ID) || s.Retain && !slices.Contains(e.Release, s.ID)
	}
}

// checkHolds returns ErrHeld if the log forbids the purge. A damaged log counts as far as it is readable.
func (p *purger) checkHolds(ctx context.Context) error {
	if p.owner.IgnoreHolds || p.last == 0 {
		return nil
	}
	w := &walker{b: p.b, id: p.id}
	if err := w.readTable(ctx); err != nil && !unreadable(err) && !errors.Is(err, ErrPurged) {
		return err
	}
	switch holds := w.snapshots.Value().Holds; {
	case w.lsn < p.owner.LiftedBefore:
	case holds.Protected:
		return fmt.Errorf("%w: %q is protected", ErrHeld, w.attributes.Name)
	case len(w.snapshots.Retained()) > 0:
		return fmt.Errorf("%w: %q has retained snapshots", ErrHeld, w.attributes.Name)
	case p.owner.OnlyTrashed && !holds.Trashed():
		return fmt.Errorf("%w: its deletion has not been uploaded", ErrHeld)
	}
	return nil
}
