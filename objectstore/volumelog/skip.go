package volumelog

import (
	"context"
	"errors"
	"math"
)

// A range fence is a fence at position 0 of an epoch that also closes the following epochs, none of
// which was opened. Every owner of one of them must read or write that key first, so the store's
// put-if-absent decides between them, as it does for a single epoch.

const (
	// recordNextEpoch holds the first epoch that a range fence leaves open, in 8 bytes. Readers
	// that would ignore it stop at FeatureRangeFence.
	recordNextEpoch = RecordOptional | 1

	// minFenceRange is the smallest number of epochs that share a fence. Failovers stay below it.
	minFenceRange = 16
)

// nextEpoch returns the epoch in which the log continues after the fence h.
func (h *Header) nextEpoch() uint64 {
	if h.Features&FeatureRangeFence != 0 {
		return le.Uint64(h.Records[0].Data)
	}
	return h.Epoch + 1
}

func (h *Header) validateRangeFence() error {
	switch {
	case h.Features&FeatureRangeFence == 0:
	case h.Kind != KindFence || h.Seq != 0 || len(h.Records) == 0 || h.Records[0].Type != recordNextEpoch || len(h.Records[0].Data) != 8:
		return invalidf("%v object %v is not a range fence", h.Kind, h.Position())
	case h.nextEpoch() <= h.Epoch || h.nextEpoch()-h.Epoch > maxEpochJump || h.nextEpoch() >= math.MaxUint64-1:
		return invalidf("fence from epoch %d to %d", h.Epoch, h.nextEpoch())
	}
	return nil
}

// widenFence makes h, which is about to be put, close all epochs before the walker's own, if the
// caller allows that and there are many.
func (w *walker) widenFence(ctx context.Context, h *Header) error {
	if !w.rangeFences || h.Seq != 0 || w.maxEpoch-h.Epoch < minFenceRange {
		return nil
	}
	// If the key is free because a fence was lost, later epochs may hold data.
	if later, err := laterEpoch(ctx, w.b, w.id, h.Epoch); err != nil || later != 0 {
		return err
	}
	h.Format, h.Features = Format3, FeatureRangeFence
	h.Records = []Record{{recordNextEpoch, le.AppendUint64(nil, w.maxEpoch)}}
	return nil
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
		return h.nextEpoch() - 1, nil
	case unreadable(err) || errors.Is(err, ErrPurged):
		return highest, nil // the caller's own reading reports that
	}
	return highest, err
}
