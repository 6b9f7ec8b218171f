package volumelog

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// A purge leaves the volume's fences, and the snapshots that clones need. The fences still tell
// where each epoch ended and who ended it, so a copy can be compared with the purged log.

// lastFence returns the last fence of an epoch, or nil.
func lastFence(ctx context.Context, b objectstore.Bucket, id uuid.UUID, epoch uint64) (*Header, error) {
	var small []Position
	if err := eachPage(ctx, b, logPrefix(id)+epochDir(epoch), "", func(page []objectstore.Info) error {
		for _, o := range page {
			if at := ParseKey(o.Key).Log; !at.IsZero() && o.Size <= HeaderBlock {
				small = append(small, at)
			}
		}
		return nil
	}); err != nil {
		return nil, err
	}
	for _, at := range slices.Backward(small) {
		if h, err := readHeader(ctx, b, id, at, -1); err == nil && h.Kind == KindFence {
			return h, nil
		} else if err != nil && !unreadable(err) && !errors.Is(err, ErrPurged) {
			return nil, err
		}
	}
	return nil, nil
}

// purgedOwner is sharedOwner for a purged source. A new owner first fences the previous epoch, so the
// source must have that fence. The header is nil if the fences prove nothing.
func (b *Pair) purgedOwner(ctx context.Context, id uuid.UUID) (*Header, error) {
	to := steady(b.To)
	w := &walker{b: to, id: id}
	h, err := w.newestOwner(ctx)
	if h == nil || h.Epoch == 1 || isOrigin(h) { // a volume has one creator
		return h, err
	}
	previous, err := w.earlierEpoch(ctx, h.Epoch)
	if err != nil {
		return nil, err
	}
	fence, err := lastFence(ctx, to, id, previous)
	if fence == nil || format.NextEpoch(fence) != h.Epoch || fence.Writer == tempFencer {
		return nil, err
	}
	if same, err := sameObject(ctx, steady(b.From), to, LogKey(id, fence.Position())); err != nil {
		return nil, err
	} else if !same {
		return nil, errTakenOver(h)
	} else if fence.Writer != h.Writer {
		return nil, nil
	}
	return h, nil
}

func errTakenOver(h *Header) error {
	return fmt.Errorf("%w: node %s has taken the volume over there, in epoch %d", ErrDiverged, h.Writer.Node, h.Epoch)
}

// planRemains plans to copy the snapshots that a purged source keeps for clones.
func (b *Pair) planRemains(ctx context.Context, t *tombstone) (p *copyPlan, err error) {
	p = &copyPlan{Mirrored: Mirrored{ID: t.Volume}, remains: true}
	if len(t.Pins) == 0 {
		return p, nil
	}
	if p.present, err = listByKey(ctx, steady(b.To), p.ID); err != nil {
		return nil, err
	}
	return p, eachKey(ctx, steady(b.From), p.ID, func(o objectstore.Info) {
		if role, _ := roleOf(p.ID, o.Key); p.present[o.Key].Key == "" && (role == RoleData && o.Size > HeaderBlock || role == RolePart || role == RoleManifest) {
			p.objects = append(p.objects, o)
		}
	})
}

// graftRemains adds the pinned snapshots of a purged volume to an older copy of it, so that its
// clones can be copied. It deletes nothing, and needs no record of the purge. The older copy stays
// restorable, because fences close its log before the snapshots' objects arrive.
func (b *Pair) graftRemains(ctx context.Context, id uuid.UUID) error {
	m := &Copier{From: steady(b.From), To: steady(b.To), pair: b}
	t, err := readTombstone(ctx, m.From, id)
	if t == nil || len(t.Pins) == 0 {
		return err
	}
	owner, err := b.purgedOwner(ctx, id)
	if errors.Is(err, ErrPurged) {
		return nil
	} else if owner == nil {
		return err
	}
	end, err := readReceipt(ctx, m.To, id)
	if err != nil {
		return err
	}
	if included, err := end.checkPurged(ctx, m.From, owner.Writer); !included {
		return err
	}
	p, err := b.planRemains(ctx, t)
	if err != nil {
		return err
	}
	u := &updater{Copier: m, p: p, missing: map[string]objectstore.Info{}}
	c := &crossing{&Manifest{Snapshots: new(SnapshotTable)}, map[Position]bool{}}
	var pins []Pin
	for _, pin := range t.Pins {
		if holds, err := pinHoldsIn(ctx, pin, m.From); err != nil {
			return err
		} else if holds {
			pins = append(pins, pin)
			c.manifest.Position = slices.MaxFunc([]Position{c.manifest.Position, pin.Snapshot}, Position.Compare)
		}
	}
	for _, o := range p.objects {
		// An unfinished purge has left checkpoints and later objects too.
		if role, at := roleOf(id, o.Key); o.Key != checkpointKey(id, at) && (&StoredObject{Role: role, Position: at}).mayBelongTo(c.manifest.Position) {
			u.missing[o.Key], c.required[ParseKey(o.Key).Log] = o, true
		}
	}
	if err := errors.Join(KeepPins(ctx, m.To, id, nil), u.rewind(ctx)); err != nil {
		return err
	}
	err = u.walk(ctx, func(ctx context.Context) (bool, error) {
		if u.w.written > owner.Epoch {
			return false, fmt.Errorf("%w: the volume was restored there", ErrDiverged)
		}
		return u.closeLog(ctx, c, u.w.pos)
	})
	if err == nil {
		err = u.copyWhere(ctx, func(string) bool { return true })
	}
	if p.Err != nil {
		return p.Err
	}
	for i := 0; i < len(pins) && err == nil; i++ {
		err = putKeptPin(ctx, m.To, id, pins[i])
	}
	return err
}
