package volumelog

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/isergate/isergate/objectstore"
)

// Cut describes the objects that lie beyond the end of the readable log. A restore leaves them
// out. The zero Cut means that there are none.
type Cut struct {
	At      Position // of the first object that is missing or corrupt
	Objects int      // the number of log objects after it
}

// checkHole decides whether the log may end at w.pos, where no object was found. It returns ErrGap
// if later objects prove that one was stored there. With retry, the walker has moved instead.
func (w *walker) checkHole(ctx context.Context) (retry bool, err error) {
	if w.feed.valid && w.feed.ended && len(w.feed.listed) == 0 {
		return false, nil
	}
	key := LogKey(w.id, w.pos)
	beyond, err := listPositions(ctx, w.b, logPrefix(w.id), epochDir(w.pos.Epoch), key)
	if err != nil {
		return false, err
	}
	proof, err := w.proofOfLoss(ctx, beyond)
	if err != nil {
		return false, err
	}
	if proof == "" {
		if len(beyond) > 0 {
			w.cut = Cut{w.pos, len(beyond)}
		}
		return false, nil
	}
	// A live writer may have filled the hole since the listing. Only a read after the proof counts.
	var h *Header
	err = certainOf(func() (err error) {
		h, err = readHeader(ctx, w.b, w.id, w.pos, -1)
		return err
	}, objectstore.ErrNotFound)
	w.feed.forget()
	switch {
	case err == nil:
		err = w.take(ctx, h)
	case errors.Is(err, objectstore.ErrNotFound):
		err = w.gap(ctx, "object %s is missing, and %s", key, proof)
	}
	return true, err
}

// proofOfLoss says why an interrupted upload cannot explain a hole at w.pos, given the positions
// beyond it in the same epoch. It returns "" if one can.
func (w *walker) proofOfLoss(ctx context.Context, beyond []Position) (string, error) {
	next, err := nextOpen(ctx, w.b, w.id, w.pos.Epoch)
	switch {
	case unreadable(err):
		return "a later epoch exists", nil
	case err != nil:
		return "", err
	case next != nil && next.LastLSN != w.lsn:
		return fmt.Sprintf("epoch %d continues from LSN %d", next.Epoch, next.LastLSN), nil
	case len(beyond) == 0:
		return "", nil // at most a fence is missing
	}
	ahead := uint64(DefaultUploadAhead)
	if s, err := newestSettings(ctx, w.b, w.id, epochDir(w.pos.Epoch)); err != nil && !unreadable(err) {
		return "", err
	} else if s != nil && s.UploadAhead > 0 {
		ahead = s.UploadAhead
	}
	for _, p := range slices.Backward(beyond) {
		inWindow := p.Seq-w.pos.Seq <= ahead
		h, err := readHeader(ctx, w.b, w.id, p, -1)
		switch {
		case errors.Is(err, objectstore.ErrNotFound) || err == nil && h.Kind == KindFence || inWindow && unreadable(err):
			continue
		case err != nil && !unreadable(err):
			return "", err
		case err == nil && w.holds != math.MaxUint64 && h.LastLSN <= w.holds:
			return "", nil // the caller's journal has these writes, and it uploads them again
		case !inWindow:
			return fmt.Sprintf("the log continues for %d more objects (an interrupted upload leaves at most %d)", p.Seq-w.pos.Seq, ahead), nil
		case h.Stored > w.pos.Seq:
			return fmt.Sprintf("object %v records that it was stored", p), nil
		case h.Format < Format3:
			return "", nil // no watermarks
		}
	}
	return "", nil
}

// cutHere records that the log is unreadable from w.pos on.
func (w *walker) cutHere(ctx context.Context) error {
	beyond, err := listPositions(ctx, w.b, logPrefix(w.id), "", LogKey(w.id, w.pos))
	if len(beyond) > 0 {
		w.cut = Cut{w.pos, len(beyond)}
	}
	return err
}

// countBeyond counts the objects that follow at in its epoch, up to a fence, and reports whether there is one.
func (w *walker) countBeyond(ctx context.Context, at Position) (objects int, fenced bool, _ error) {
	beyond, err := listPositions(ctx, w.b, logPrefix(w.id), epochDir(at.Epoch), LogKey(w.id, at))
	if err != nil {
		return 0, false, err
	}
	for i, p := range beyond {
		if h, err := readHeader(ctx, w.b, w.id, p, -1); err != nil && !unreadable(err) {
			return 0, false, err
		} else if err == nil && h.Kind == KindFence {
			return i, true, nil
		}
	}
	return len(beyond), false, nil
}

// cutAtFence returns the cut that an earlier restore made with this fence, or the zero Cut.
func (w *walker) cutAtFence(ctx context.Context, fence *Header) (Cut, error) {
	at := fence.Position()
	objects, fenced, err := w.countBeyond(ctx, at)
	if err != nil || objects == 0 {
		return Cut{}, err
	}
	next, err := nextOpen(ctx, w.b, w.id, at.Epoch)
	switch {
	case err != nil:
		return Cut{}, err
	case next != nil && next.Generation < fence.Generation:
		return Cut{}, nil // the former site has continued from its journal
	case next != nil && !fenced:
		return Cut{}, nil // late uploads: a restore that sees a cut fences the end before it opens an epoch
	}
	return Cut{at, objects}, nil
}

// missingData returns those of a map's objects that the bucket lacks.
// Replaying the log does not find them, because they precede the checkpoint.
func (w *walker) missingData(ctx context.Context, inventory *Inventory, objects map[Position]bool) ([]Damage, error) {
	var missing []Damage
	for p := range objects {
		id := w.snapshots.Resolve(w.id, p.Epoch)
		if listed, err := inventory.HasData(ctx, id, p); err != nil {
			return nil, err
		} else if listed {
			continue
		}
		key := LogKey(id, p)
		_, err := w.b.Head(ctx, key)
		err = orThinned(ctx, w.b, id, p, err, func(*thinObject, objectstore.Info) error { return nil })
		if errors.Is(err, objectstore.ErrNotFound) {
			missing = append(missing, Damage{key, w.gapError("object %s is missing, and a checkpoint or snapshot refers to it", key)})
		} else if err != nil {
			return nil, about("head", key, err)
		}
	}
	slices.SortFunc(missing, func(a, b Damage) int { return strings.Compare(a.Key, b.Key) })
	return missing, nil
}
