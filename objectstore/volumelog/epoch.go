package volumelog

import (
	"cmp"
	"context"
	"errors"
	"math"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// Newest returns the header of the object that opened, or closed unopened, the highest epoch of
// which the bucket holds anything; nil if it holds nothing of the volume.
func Newest(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (*Header, error) {
	b = steady(b)
	w := &walker{b: b, id: id, maxGeneration: math.MaxUint64 - 1}
	highest, err := w.highestEpoch(ctx)
	if err != nil || highest == 0 {
		return nil, err
	}
	return ReadHeader(ctx, b, id, Position{Epoch: highest})
}

// NewestWriter is Newest for a caller that needs only the kind, epoch, generation and writer. If the
// open object is missing, it takes those from another object of the epoch.
func NewestWriter(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (*Header, error) {
	h, missing := Newest(ctx, b, id)
	if !errors.Is(missing, objectstore.ErrNotFound) {
		return h, missing
	}
	w := &walker{b: steady(b), id: id}
	if err := w.checkTombstone(ctx); err != nil {
		return nil, err
	}
	highest, err := w.highestEpoch(ctx)
	if err != nil {
		return nil, err
	}
	if h, err = w.anyHeader(ctx, highest); h == nil || h.Kind == KindFence {
		return nil, cmp.Or(err, missing)
	}
	return &Header{Kind: KindOpen, Epoch: highest, Generation: h.Generation, Writer: h.Writer, LastLSN: termOf(h).Kept}, nil
}
