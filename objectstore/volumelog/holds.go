package volumelog

import (
	"context"
	"errors"
	"fmt"
)

// ErrHeld means that a purge was refused because of what the volume's log records.
var ErrHeld = errors.New("the bucket records a hold")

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
