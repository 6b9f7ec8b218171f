package volumelog

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

func epochDir(epoch uint64) string { return fmt.Sprintf("%016x/", epoch) }

// eachVolumePage is eachPage for all keys of a volume.
//
// SeaweedFS sorts directories without their slash, so it lists "checkpoint/" before
// "checkpoint-part/", and the bucket rejects the first page as unordered. The two are then listed
// separately. No other directory's name begins with that of a sibling.
func eachVolumePage(ctx context.Context, b objectstore.Bucket, id uuid.UUID, visit func([]objectstore.Info) error) error {
	visited := false
	err := eachPage(ctx, b, volumePrefix(id), "", func(page []objectstore.Info) error {
		visited = true
		return visit(page)
	})
	if visited || !errors.Is(err, objectstore.ErrUnsupported) {
		return err
	}
	// Manifests are written last, so listing them first yields none without its parts.
	var manifests []objectstore.Info
	err = eachPage(ctx, b, checkpointPrefix(id), "", func(page []objectstore.Info) error {
		manifests = append(manifests, page...)
		return nil
	})
	if err == nil {
		err = eachPage(ctx, b, format.PartPrefix(id), "", visit)
	}
	if err == nil && len(manifests) > 0 {
		err = visit(manifests)
	}
	if err != nil {
		return err
	}
	return eachPage(ctx, b, volumePrefix(id), volumePrefix(id)+"checkpoint0", visit) // '0' follows '/'
}

// listPositions returns the positions named by the keys below root+dir that follow after.
func listPositions(ctx context.Context, b objectstore.Bucket, root, dir, after string) (all []Position, err error) {
	err = eachPage(ctx, b, root+dir, after, func(page []objectstore.Info) error {
		for _, info := range page {
			if p, ok := parsePosition(strings.TrimPrefix(info.Key, root)); ok {
				all = append(all, p)
			}
		}
		return nil
	})
	return all, err
}

// nextOpen returns the open object of the first epoch above the given one that was opened, or nil.
func nextOpen(ctx context.Context, b objectstore.Bucket, id uuid.UUID, epoch uint64) (*Header, error) {
	for {
		var err error
		if epoch, err = laterEpoch(ctx, b, id, epoch); err != nil || epoch == 0 {
			return nil, err
		}
		if h, err := readHeader(ctx, b, id, Position{Epoch: epoch}, -1); err != nil || h.Kind != KindFence {
			return h, err
		}
	}
}

// lastOwner returns a header written by the newest owner up to the given epoch, or nil if there
// was none. It fails if that owner left only corrupt objects.
func (w *walker) lastOwner(ctx context.Context, epoch uint64) (*Header, error) {
	for epoch > 0 {
		h, err := readHeader(ctx, w.b, w.id, Position{Epoch: epoch}, -1)
		if unreadable(err) {
			h, err = w.anyHeader(ctx, epoch)
		}
		switch {
		case err != nil, h != nil && h.Kind != KindFence:
			return h, err
		case h != nil:
			epoch--
		default:
			if epoch, err = w.earlierEpoch(ctx, epoch); err != nil {
				return nil, err
			}
		}
	}
	return nil, nil
}

// anyHeader identifies the writer of an epoch whose open object is unreadable.
func (w *walker) anyHeader(ctx context.Context, epoch uint64) (*Header, error) {
	all, err := listPositions(ctx, w.b, logPrefix(w.id), epochDir(epoch), "")
	if err != nil {
		return nil, err
	}
	for _, p := range all {
		var h *Header
		if h, err = readHeader(ctx, w.b, w.id, p, -1); !unreadable(err) && (err != nil || !hidesOpen(h)) {
			return h, err
		}
	}
	if w.newest.Epoch != epoch {
		return nil, err
	}
	m, err := readManifest(ctx, w.b, w.id, w.newest)
	if err != nil {
		return nil, err
	}
	return ownerOf(m), nil
}

// fenceFrom puts a fence at the first free position from p on, unless it meets a fence first.
func (w *walker) fenceFrom(ctx context.Context, p Position, by Identity) error {
	at := &walker{b: w.b, id: w.id, pos: p, generation: w.generation}
	for fence := at.fencer(by, 0, Attributes{}); ; at.pos.Seq++ {
		h, err := readHeader(ctx, w.b, w.id, at.pos, -1)
		if errors.Is(err, objectstore.ErrNotFound) {
			if h, err = fence(ctx); errors.Is(err, errTaken) {
				continue
			} else if err != nil {
				return err
			}
		}
		if err == nil && h.Kind == KindFence || err != nil && !unreadable(err) {
			return err
		}
	}
}

// fenceEnd puts a fence after the last object of an epoch. That stops a writer which has already
// passed a hole. It returns the epoch's first hole that collection cannot have made, or zero.
func (w *walker) fenceEnd(ctx context.Context, epoch uint64, by Identity) (hole Position, err error) {
	all, err := listPositions(ctx, w.b, logPrefix(w.id), epochDir(epoch), "")
	if err != nil || len(all) == 0 {
		return hole, err
	}
	for i := 1; i < len(all) && hole.IsZero(); i++ {
		if next := all[i-1].Seq + 1; all[i].Seq != next && !(Position{Epoch: epoch, Seq: next}).Before(w.newest) {
			hole = Position{Epoch: epoch, Seq: next}
		}
	}
	return hole, w.fenceFrom(ctx, all[len(all)-1], by)
}
