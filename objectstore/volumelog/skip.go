package volumelog

import (
	"cmp"
	"context"
	"errors"

	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// A range fence is a fence at position 0 of an epoch that also closes the following epochs, none of
// which was opened. Every owner of one of them must read or write that key first, so the store's
// put-if-absent decides between them, as it does for a single epoch.

// minFenceRange is the smallest number of epochs that share a fence. Failovers stay below it.
const minFenceRange = 16

// widenFence makes h, which is about to be put, close the empty epochs before the walker's own, if
// there are many. That needs the caller's permission, unless a restore has skipped epochs: then the log
// has had a range fence already.
func (w *walker) widenFence(ctx context.Context, h *Header) error {
	allowed := w.rangeFences || w.maxEpoch > lineage.MinSkip
	if !allowed || h.Seq != 0 || w.maxEpoch-h.Epoch < minFenceRange {
		return nil
	}
	// If the key is free because a fence was lost, later epochs may hold data.
	later, err := laterEpoch(ctx, w.b, w.id, h.Epoch)
	if err != nil {
		return err
	}
	if next := min(cmp.Or(later, w.maxEpoch), w.maxEpoch, h.Epoch+format.MaxEpochJump); next-h.Epoch >= minFenceRange {
		closeRange(h, next)
	}
	return nil
}

// closeRange makes h a range fence that leaves the epoch next open.
func closeRange(h *Header, next uint64) {
	h.Format, h.Features = Format3, FeatureRangeFence
	h.Records = []Record{{Type: format.RecordNextEpoch, Data: le.AppendUint64(nil, next)}}
}

// skipEpochs closes the epochs that a restore leaves out, once all earlier ones are closed. It returns
// ErrEpochTaken if another owner has the first of them.
func (r *restorer) skipEpochs(ctx context.Context, generation uint64) error {
	skip := lineage.Skip(r.maxEpoch, id(r.by))
	if r.skipped = 0; !r.options.Lineage || skip == 0 {
		return nil
	}
	fence, next := r.newFence(Position{Epoch: r.maxEpoch}, r.by, generation, r.attributes), r.maxEpoch+uint64(skip)
	closeRange(fence, next)
	if err := r.putFence(ctx, fence); errors.Is(err, errTaken) {
		return ErrEpochTaken
	} else if err != nil {
		return err
	}
	r.maxEpoch, r.skipped = next, skip
	return nil
}

// earlierEpoch returns the last epoch before the given one that has a log object or the newest
// checkpoint, or 0. A bucket lists only forwards, so it searches by halves.
func (w *walker) earlierEpoch(ctx context.Context, before uint64) (found uint64, _ error) {
	if w.newest.Epoch < before {
		found = w.newest.Epoch
	}
	for end := before; found+1 < end; { // the epochs from end on are empty
		middle := found + (end-found)/2
		later, err := laterEpoch(ctx, w.b, w.id, middle-1)
		if err != nil {
			return 0, err
		}
		if later != 0 && later < end {
			found = later
		} else {
			end = middle
		}
	}
	return found, nil
}

// lastUsedEpoch returns the last epoch that nobody can open any more, given the highest that has an
// object. They differ if that object is a range fence.
func (w *walker) lastUsedEpoch(ctx context.Context, highest uint64) (uint64, error) {
	if highest == 0 {
		return 0, nil
	}
	h, err := readHeader(ctx, w.b, w.id, Position{Epoch: highest}, -1)
	switch {
	case err == nil:
		return format.NextEpoch(h) - 1, nil
	case unreadable(err) || errors.Is(err, ErrPurged):
		return highest, nil // the caller's own reading reports that
	}
	return highest, err
}
