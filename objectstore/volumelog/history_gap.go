package volumelog

import (
	"context"
	"errors"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// ObjectError is the failure of a replay, or of FindPast, at an unreadable log object.
type ObjectError struct {
	Position Position
	Err      error
}

func (e *ObjectError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *ObjectError) Unwrap() error { return e.Err }

// FindGap returns the first object from one position up to before end that a replay needs and cannot
// read, or zero. It calls read for the selected objects, for those that are not listed, and for those
// that may be the fence of an earlier epoch than end's. It lists beyond the window as needed.
func (inv *Inventory) FindGap(ctx context.Context, id uuid.UUID, from, end Position, selected func(Position) bool, read func(Position) (*Header, error)) (Position, error) {
	for p := from; p.Before(end); {
		if !inv.Window.Has(p) {
			inv = &Inventory{Bucket: inv.Bucket, Window: Window{From: p, To: end}, limit: inv.limit}
		}
		l, err := inv.list(ctx, id)
		if err != nil {
			return Position{}, err
		}
		_, data := slices.BinarySearchFunc(l.data, p, Position.Compare)
		_, bare := slices.BinarySearchFunc(l.bare, p, Position.Compare)
		if (data || bare && p.Epoch == end.Epoch) && !selected(p) {
			p.Seq++
			continue
		}
		switch h, err := read(p); {
		case err == nil && h.Kind != KindFence, p.Seq == 0 && errors.Is(err, objectstore.ErrNotFound): // as in replay
			p.Seq++
		case err == nil && p.Epoch < end.Epoch:
			p = Position{Epoch: format.NextEpoch(h)}
		case err == nil, unreadable(err), errors.Is(err, objectstore.ErrArchived):
			return p, nil
		default:
			return Position{}, err
		}
	}
	return Position{}, nil
}
