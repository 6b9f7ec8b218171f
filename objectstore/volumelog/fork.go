package volumelog

import (
	"context"
	"errors"
	"iter"
	"math"

	"github.com/google/uuid"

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
	b, f := steady(b), Fork{LSN: math.MaxUint64}
	w := &walker{b: b, id: id}
	if epoch > 0 {
		h, err := readHeader(ctx, b, id, Position{Epoch: epoch}, -1)
		if errors.Is(err, objectstore.ErrNotFound) {
			if err = w.checkTombstone(ctx); err == nil {
				h, err = w.lostOpen(ctx, epoch)
			}
		} else if err == nil && h.hidesOpen() {
			h, err = w.lostOpen(ctx, epoch)
		}
		if h != nil && h.Kind == KindOpen {
			f.Writer = h.Writer
		}
		if err != nil {
			return Fork{}, err
		}
	}
	for {
		var err error
		if epoch, err = laterEpoch(ctx, b, id, epoch); err != nil || epoch == 0 {
			return f, err
		}
		h, err := readHeader(ctx, b, id, Position{Epoch: epoch}, -1)
		if errors.Is(err, objectstore.ErrNotFound) {
			h, err = w.lostOpen(ctx, epoch)
		}
		if err != nil {
			return f, err
		}
		if h != nil && h.Kind == KindOpen && h.Generation/LineageStride > generation/LineageStride {
			f.Restored, f.LSN = true, min(f.LSN, h.LastLSN)
		}
	}
}

// opensForOwner reports whether h names the writer of its epoch. BridgeGap may not know that writer.
func (h *Header) opensForOwner() bool { return h.Kind == KindOpen && h.Writer.Node != toolNode }

// CheckEpochs returns ErrDiverged if another history has taken the place of the writer's, which needs
// a rollback of the bucket. earlier yields known epochs of its history, newest first, each with a test
// of its writer. In an intact log it makes one request.
func (w *Writer) CheckEpochs(ctx context.Context, earlier iter.Seq2[uint64, func(Identity) bool]) error {
	b := steady(w.b)
	check := func(epoch uint64, wrote func(Identity) bool) (decided bool, _ error) {
		switch h, err := readHeader(ctx, b, w.id, Position{Epoch: epoch}, -1); {
		case unreadable(err), err == nil && !h.opensForOwner():
			return false, nil
		case err == nil && !wrote(h.Writer):
			return true, errTakenOver(h)
		default:
			return true, err
		}
	}
	if decided, err := check(w.epoch, func(by Identity) bool { return by == w.writer }); decided {
		return err
	}
	if h, err := nextOpen(ctx, b, w.id, w.epoch); err != nil && !unreadable(err) {
		return err
	} else if h != nil && h.Generation/LineageStride < w.generation/LineageStride {
		return errTakenOver(h)
	}
	for epoch, wrote := range earlier {
		if decided, err := check(epoch, wrote); decided {
			return err
		}
	}
	return nil
}

// lostOpen stands in for a missing open object, or returns nil if the epoch has no data. A copy loses
// one to a late DELETE of the temporary fence that had its key, and lacks it while that fence is in
// place. Its LSN counts as 0 if the next object is gone too.
func (w *walker) lostOpen(ctx context.Context, epoch uint64) (*Header, error) {
	if err := w.refresh(ctx); err != nil { // a checkpoint may be all that is left of the epoch
		return nil, err
	}
	h, err := w.anyHeader(ctx, epoch)
	if h == nil || h.Kind == KindFence {
		return nil, err
	}
	open := &Header{Kind: KindOpen, Epoch: epoch, Generation: h.Generation, Writer: h.Writer}
	if h.Seq == 1 {
		open.LastLSN = h.FirstLSN - 1
	}
	return open, nil
}
