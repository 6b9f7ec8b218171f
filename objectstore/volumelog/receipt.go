package volumelog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore"
)

// Receipt says how far one writer has taken a volume's log. Epochs and LSNs recur in copies of a
// bucket, but a writer's nonce does not, so a receipt can be checked against any of them.
type Receipt struct {
	Volume     uuid.UUID `json:"volume"`
	Writer     Identity  `json:"writer"` // that opened the epoch of Position
	Generation uint64    `json:"generation"`
	Position   Position  `json:"position"` // every object before it is stored
	LSN        uint64    `json:"lsn"`      // the last one before Position
	Time       time.Time `json:"time"`     // of LSN
}

// Receipt returns the receipt for what has been uploaded of volume id. Until the owner has opened
// its epoch, it names no writer and matches no log.
func (u Uploaded) Receipt(id uuid.UUID) Receipt {
	return Receipt{id, u.Writer, u.Generation, u.Position, u.LSN, u.Time.UTC()}
}

// Check is Examine with Need.Through, and returns Report.End with the store's error or Report.LogErr.
func (r Receipt) Check(ctx context.Context, b objectstore.Bucket, depth Depth) (end Receipt, err error) {
	report, err := Examine(ctx, b, r.Volume, Need{Through: &r, Depth: depth})
	return report.End, cmp.Or(err, report.LogErr())
}

// CheckRest continues a Follow or CheckLog that has ended at from, and returns ErrGap unless the log
// leads on to the receipt's position. Those calls stop at an LSN, which a new epoch does not advance.
func (r Receipt) CheckRest(ctx context.Context, b objectstore.Bucket, from State) error {
	if !from.Position.Before(r.Position) {
		return nil
	}
	w := &walker{b: steady(b), id: r.Volume, maxEpoch: math.MaxUint64, maxGeneration: math.MaxUint64, skipEntries: true}
	w.replay.Apply = func(h *Header) error {
		if h.Position().Before(r.Position) {
			return nil
		}
		return errPastReceipt
	}
	err := w.start(ctx, from.Position, from.LSN)
	if err == nil {
		err = w.walk(ctx, r.Position.Epoch+1, nil)
	}
	if !w.pos.Before(r.Position) {
		return nil
	}
	return cmp.Or(err, w.gapError("it ends at %v, and this node has uploaded up to %v", w.pos, r.Position))
}

// errPastReceipt ends a walk, because a busy volume's log has no end.
var errPastReceipt = errors.New("the walk has passed its receipt")

// reachedBy returns an error unless the log in b that stops at end includes the receipt.
func (r Receipt) reachedBy(ctx context.Context, b objectstore.Bucket, end Receipt) error {
	switch {
	case end == Receipt{}:
		return badCopyf("no objects under %s", logPrefix(r.Volume))
	case lineage.RestoredSince(r.Generation, end.Generation):
		return fmt.Errorf("%w: node %v has restored it there", ErrDiverged, end.Writer.Node)
	}
	// The last term alone decides, unless it is later than the receipt's.
	last := lineage.Lineage{{Epoch: end.Position.Epoch, Generation: end.Generation, Writer: id(end.Writer)}}
	if !r.Position.IsZero() && end.Position.Epoch >= r.Position.Epoch && !last.Has(r.Point()) {
		w := &walker{b: b, id: r.Volume}
		if err := w.refresh(ctx); err != nil {
			return err
		}
		if err := w.checkAncestor(ctx, r); err != nil {
			return err
		}
	}
	if end.LSN < r.LSN || end.Position.Before(r.Position) {
		return badCopyf("%s is missing: the log ends at LSN %d, and LSN %d has been uploaded", LogKey(r.Volume, end.Position), end.LSN, r.LSN)
	}
	return nil
}

// trackEnd makes each fence set end to the receipt of the writer that it stops. After the walk, the
// caller passes the end of the log to onFence.
func (w *walker) trackEnd(end *Receipt) {
	w.onFence = func(at Position) {
		if w.writer != (Identity{}) {
			*end = Receipt{w.id, w.writer, w.generation, at, w.lsn, w.time.UTC()}
		}
	}
}
