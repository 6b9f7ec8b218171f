package volumelog

import (
	"context"
	"errors"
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
	if epoch > 0 {
		h, err := readHeader(ctx, b, id, Position{Epoch: epoch}, -1)
		if errors.Is(err, objectstore.ErrNotFound) {
			err = (&walker{b: b, id: id}).checkTombstone(ctx)
		} else if err == nil && h.Kind == KindOpen {
			f.Writer = h.Writer
		}
		if err != nil {
			return Fork{}, err
		}
	}
	for {
		h, err := nextOpen(ctx, b, id, epoch)
		if err != nil || h == nil {
			return f, err
		}
		if epoch = h.Epoch; h.Generation/LineageStride > generation/LineageStride {
			f.Restored, f.LSN = true, min(f.LSN, h.LastLSN)
		}
	}
}
