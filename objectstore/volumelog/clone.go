package volumelog

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// CloneSpec describes a new clone.
type CloneSpec struct {
	Source     *Manifest      // of the parent's snapshot
	Table      *SnapshotTable // from Derive
	Attributes Attributes
	Writer     Identity
	// Ready must return nil only once the parent's log holds the clone's pin, and the clone's keys
	// are stored. That work can run while the map is replayed.
	Ready func() error
}

// Clone creates a volume with the content of a snapshot, hands its map to replay, and makes the
// caller its writer. The clone consists of one object, its origin. That opens the epoch after the
// snapshot's, so an epoch tells which ancestor holds an object.
func Clone(ctx context.Context, b objectstore.Bucket, id uuid.UUID, c CloneSpec, replay Replay) (*Writer, State, error) {
	if a := c.Attributes; id == uuid.Nil || a.BlockSize != c.Source.BlockSize || a.SizeBytes < c.Source.SizeBytes {
		return nil, State{}, invalidf("a clone needs a UUID, blocks of %d bytes and a size of at least %d bytes", c.Source.BlockSize, c.Source.SizeBytes)
	}
	w := &walker{b: steady(b), id: id, replay: replay, format: Format3, cloning: true}
	h := &Header{
		Epoch: originOf(c.Source.Position).Epoch, Generation: 1, Writer: c.Writer,
		LastLSN: c.Table.Base.LSN, Time: c.Source.Time, Attributes: c.Attributes, Snapshots: c.Table,
	}
	if err := w.loadBase(ctx, h, c.Source); err != nil {
		return nil, State{}, unstop(err)
	}
	if err := c.Ready(); err != nil {
		return nil, State{}, err
	}
	return w.open(ctx, b, h.Epoch, h.Generation, h.Writer, h.Attributes)
}

// originOf returns the position of the origin of a snapshot's clone.
func originOf(snapshot Position) Position { return Position{Epoch: snapshot.Epoch + 1} }

func isOrigin(h *Header) bool { return h.Kind == KindOpen && replacesMap(h) }

// loadOrigin moves from the start of the log past the origin, if the volume is a clone.
func (w *walker) loadOrigin(ctx context.Context) error {
	if err := w.feed.list(ctx, w); err != nil || len(w.feed.listed) == 0 {
		return err
	}
	first := w.feed.listed[0].pos
	if first.Epoch == 1 || first.Seq != 0 {
		return nil
	}
	h, err := readHeader(ctx, w.b, w.id, first, -1)
	switch {
	case unreadable(err) || err == nil && !isOrigin(h):
		return nil // the walk reports the gap
	case err != nil:
		return err
	case first.Epoch >= w.maxEpoch:
		return fmt.Errorf("%w: the clone begins at epoch %d", ErrFenced, first.Epoch)
	}
	w.pos = first
	return w.take(ctx, h)
}
