package volumelog

import (
	"context"
	"errors"
	"iter"
	"math"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore"
)

// ErrDiverged means that the bucket holds another history of the volume than the caller does.
var ErrDiverged = errors.New("volumelog: the bucket holds a different history of the volume")

// Fork says how far a bucket continues the history of one epoch. Epochs and LSNs recur in copies of
// a bucket, but the nonce of a writer does not, and open objects are never collected.
type Fork struct {
	// Writer opened the epoch in this bucket. It is zero if nobody did.
	Writer Identity
	// Restored reports that a restore has taken the volume over since.
	Restored bool
	// LSN is the last one that every such restore kept, or the maximum if there was none.
	LSN uint64
}

// ReadFork reads the open objects from an epoch on. Restores count from the given generation. It
// writes nothing.
func ReadFork(ctx context.Context, b objectstore.Bucket, id uuid.UUID, epoch, generation uint64) (Fork, error) {
	l, err := ReadLineage(ctx, b, id, epoch)
	if err != nil {
		return Fork{}, err
	}
	f := Fork{Restored: l.From(epoch + 1).RestoredSince(generation), LSN: math.MaxUint64}
	if f.Restored || l.Last().Illegible {
		f.LSN, _ = l.Kept(lineage.Point{Epoch: epoch, Generation: generation})
	}
	e, err := (&walker{b: steady(b), id: id}).readEpoch(ctx, epoch)
	if e.owner != nil {
		f.Writer = e.owner.Writer
	}
	return f, err
}

// CheckEpochs returns ErrDiverged if another history has taken the place of the writer's, which needs
// a rollback of the bucket. earlier yields known epochs of its history, newest first, each with a test
// of its writer. In an intact log it makes one request.
func (w *Writer) CheckEpochs(ctx context.Context, earlier iter.Seq2[uint64, func(Identity) bool]) error {
	b := steady(w.b)
	check := func(epoch uint64, wrote func(Identity) bool) (decided bool, _ error) {
		switch h, err := readHeader(ctx, b, w.id, Position{Epoch: epoch}, -1); {
		case err != nil:
			return !unreadable(err), err
		case h.Kind != KindOpen, termOf(h).Substitute:
			return false, nil
		case !wrote(h.Writer):
			return true, errTakenOver(h)
		}
		return true, nil
	}
	if decided, err := check(w.epoch, func(by Identity) bool { return by == w.writer }); decided {
		return err
	}
	if h, err := w.findRival(ctx); h != nil {
		return errTakenOver(h)
	} else if err != nil && !unreadable(err) {
		return err
	}
	for epoch, wrote := range earlier {
		if decided, err := check(epoch, wrote); decided {
			return err
		}
	}
	return nil
}

// findRival returns a header of a neighbouring term that belongs to another history, or nil.
func (w *Writer) findRival(ctx context.Context) (*Header, error) {
	log := &walker{b: steady(w.b), id: w.id}
	switch h, err := nextOpen(ctx, log.b, w.id, w.epoch); {
	case err != nil && !unreadable(err):
		return nil, err
	case h == nil:
	case lineage.RestoredSince(h.Generation, w.generation), w.SkippedBy(h):
		return h, nil
	}
	for _, t := range slices.Backward(w.terms) {
		if t.Skipped > 0 {
			h, err := log.lastOwner(ctx, t.Epoch-1)
			if h == nil || !w.terms.Skips(h.Epoch) {
				return nil, err
			}
			return h, nil
		}
	}
	return nil, nil
}

// SkippedBy reports whether the open object h descends from a restore that has skipped the writer's
// epoch. After a rollback, that restore may have the writer's own generation. w may be nil.
func (w *Writer) SkippedBy(h *Header) bool { return w != nil && recordedBy(h).Skips(w.epoch) }
