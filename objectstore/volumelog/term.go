package volumelog

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// Term identifies the owner that writes a record outside the log. The zero Term skips all checks.
//
// Records have revisions, and the highest counts. An owner lists the revisions, then checks for a
// successor, and then puts the next revision or deletes listed ones. A successor stores a revision
// above all of those, so a former owner's request has no effect, however late it arrives.
type Term struct {
	Epoch      uint64 // 0 if failovers within the generation do not matter
	Generation uint64
	Open       bool // the owner has opened Epoch in the bucket
}

// Term returns the writer's term.
func (w *Writer) Term() Term { return Term{Epoch: w.epoch, Generation: w.generation, Open: true} }

// CheckLaterEpochs reads the open object of the writer's successor, if the log has a later epoch.
func (w *Writer) CheckLaterEpochs(ctx context.Context) error {
	_, err := nextOpen(ctx, steady(w.b), w.id, w.epoch)
	return err
}

// check returns ErrFenced if the volume has a newer owner or was purged.
func (t Term) check(ctx context.Context, b objectstore.Bucket, id uuid.UUID) error {
	if t == (Term{}) {
		return nil
	}
	if t.Open {
		next := LogKey(id, Position{Epoch: t.Epoch + 1})
		if _, err := b.Head(ctx, next); err == nil {
			return fmt.Errorf("%w: %s exists", ErrFenced, next)
		} else if !errors.Is(err, objectstore.ErrNotFound) {
			return about("head", next, err)
		}
		return nil
	}
	h, err := Newest(ctx, b, id)
	if h == nil {
		return err
	}
	if failedOver := t.Epoch != 0 && h.Epoch > t.Epoch; failedOver || lineage.RestoredSince(t.Generation, h.Generation) {
		return fmt.Errorf("%w: node %s has taken the volume over in epoch %d", ErrFenced, h.Writer.Node, h.Epoch)
	}
	return err
}

// putRevision stores body as the highest revision under prefix, above floor, and returns the older
// revisions. If it returns nil, the record was stored before any successor opened its epoch.
func (t Term) putRevision(ctx context.Context, b objectstore.Bucket, id uuid.UUID, prefix string, floor Position, body []byte) ([]Position, error) {
	for {
		older, err := listPositions(ctx, b, prefix, "", "")
		if err == nil {
			err = t.check(ctx, b, id)
		}
		if err != nil {
			return nil, err
		}
		if len(older) > 0 && floor.Before(older[len(older)-1]) {
			floor = older[len(older)-1]
		}
		floor.Seq++
		key := prefix + floor.Path()
		if err := putOnce(ctx, b, key, body); err == nil {
			return older, t.check(ctx, b, id)
		} else if !errors.Is(err, errTaken) {
			return nil, about("put", key, err)
		}
	}
}

func deleteKeys(ctx context.Context, b objectstore.Bucket, keys []string) error {
	for batch := range slices.Chunk(keys, request.ListMax) {
		if err := b.Delete(ctx, batch...); err != nil {
			return about("delete", batch[0], err)
		}
	}
	return nil
}
