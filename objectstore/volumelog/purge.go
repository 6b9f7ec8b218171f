package volumelog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/reserve"
)

// Owner is a caller's claim to a volume.
type Owner struct {
	// Nodes is the caller's node, followed by the other members of its cluster.
	Nodes []uuid.UUID
	// Epoch and Generation are those of the caller's copy, or zero if it has no current copy.
	Epoch, Generation uint64
	// Since is the epoch at which the caller got the volume, or zero if unknown. A restore after
	// that epoch voids the claim, even one by a former member.
	Since uint64
	// Writer opened Epoch for the caller, or is zero. Epochs recur in a bucket that was rolled back.
	Writer Identity

	// LiftedBefore says that the caller knows the log before this LSN, and has lifted its holds. So a
	// purge needs no upload, which a full store would refuse.
	LiftedBefore uint64
	// OnlyTrashed is for a purge that nobody attends: the log must record the volume as deleted.
	OnlyTrashed bool
	// IgnoreHolds purges the volume whatever its log says. The pins of clones still count.
	IgnoreHolds bool

	terms lineage.Lineage // of Writer
}

// Claim adds the writer and the terms that it descends from to a claim for the same epoch.
func (u Uploaded) Claim(o *Owner) {
	if u.Epoch == o.Epoch {
		o.Writer, o.terms = u.Writer, u.terms
	}
}

// tombstone records who purged a volume.
type tombstone struct {
	Volume uuid.UUID `json:"volume"`
	Node   uuid.UUID `json:"node"`
	Time   time.Time `json:"time"`

	// Only at the tombstone's fixed key.
	Parent uuid.UUID `json:"parent,omitzero"` // of a clone
	Pins   []Pin     `json:"pins,omitempty"`  // whose snapshots remain until they are released
}

func tombstoneKey(id uuid.UUID) string { return volumePrefix(id) + "tombstone" }

// err returns what a reader of volume id makes of a tombstone found at key.
func (t *tombstone) err(id uuid.UUID, key string) error {
	if t.Volume != id {
		return corruptf("%s holds a tombstone of volume %v", key, t.Volume)
	}
	if t.Node == toolNode {
		return fmt.Errorf("%w by \"isergate bucket purge\" at %s", ErrPurged, t.Time.Format(time.RFC3339))
	}
	return fmt.Errorf("%w by node %v at %s", ErrPurged, t.Node, t.Time.Format(time.RFC3339))
}

// readTombstone returns the tombstone at the fixed key, or nil if there is none.
func readTombstone(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (*tombstone, error) {
	t, key := new(tombstone), tombstoneKey(id)
	switch err := readRecord(ctx, b, key, magicTombstone, t); {
	case errors.Is(err, objectstore.ErrNotFound):
		return nil, nil
	case err != nil:
		return nil, err
	case t.Volume != id:
		return nil, t.err(id, key)
	}
	return t, nil
}

// readBegunPurge returns the tombstone that closes the log, or nil if there is no readable one.
func readBegunPurge(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (*tombstone, error) {
	last, err := (&walker{b: b, id: id}).highestEpoch(ctx)
	if last == 0 || err != nil {
		return nil, err
	}
	t := new(tombstone)
	switch err := readRecord(ctx, b, LogKey(id, Position{Epoch: last}), magicTombstone, t); {
	case unreadable(err), err == nil && t.Volume != id:
		return nil, nil
	case err != nil:
		return nil, err
	}
	return t, nil
}

// checkTombstone returns ErrPurged if a purge may have deleted objects of the volume.
func (w *walker) checkTombstone(ctx context.Context) error {
	t, err := readTombstone(ctx, w.b, w.id)
	if t == nil {
		return err
	}
	return t.err(w.id, tombstoneKey(w.id))
}

// checkPurged is checkTombstone that also finds a purge which has only begun.
func (w *walker) checkPurged(ctx context.Context, highest uint64) error {
	if err := w.checkTombstone(ctx); err != nil || highest == 0 {
		return err
	}
	if _, err := w.readFirst(ctx, highest); !unreadable(err) {
		return err
	}
	return nil
}

// purger is one attempt to purge a volume.
type purger struct {
	walker
	owner     Owner
	final     *tombstone // at the fixed key; nil until that is known
	last      uint64     // the epoch that still needs a fence; 0 if none does
	extraPins []Pin      // of a copy's source
}

// BeginPurge irrevocably marks the volume as purged, and deletes nothing. It lets a caller settle
// ownership before it discards its own copy. The errors are those of PurgeOwned, which must follow.
func BeginPurge(ctx context.Context, b objectstore.Bucket, id uuid.UUID, owner Owner) error {
	_, err := beginPurge(reserve.Use(ctx, 0), b, id, owner)
	return err
}

// PurgeOwned deletes the volume's objects and returns their number. Only fences and tombstones
// remain, so that no former owner can write again; see Expiry. Of a purge and a concurrent restore,
// at most one succeeds. It is idempotent, and any caller may finish a purge that has begun.
//
// Snapshots that clones still need remain too, until the last of them is purged or flattened.
//
// After ErrPurgeIncomplete the caller must not serve the volume again, and should retry. After any
// other error, such as ErrNotOwner or ErrHeld, this call has changed nothing.
func PurgeOwned(ctx context.Context, b objectstore.Bucket, id uuid.UUID, owner Owner) (n int, err error) {
	ctx = reserve.Use(ctx, 0) // a full store must take the tombstones and fences
	p, err := beginPurge(ctx, b, id, owner)
	if err != nil {
		return 0, err
	}
	if err = p.fence(ctx); err == nil {
		n, err = sweep(ctx, p.b, p.final)
	}
	if err != nil {
		return n, fmt.Errorf("%w: %w", ErrPurgeIncomplete, err)
	}
	return n, nil
}

// beginPurge decides every purge, by the owner and the holds that it reads in the bucket.
// It puts the tombstone where the next epoch would be opened. Every later owner must
// take that same key, so the store's put-if-absent decides between them.
func beginPurge(ctx context.Context, b objectstore.Bucket, id uuid.UUID, owner Owner) (*purger, error) {
	if id == uuid.Nil || len(owner.Nodes) == 0 {
		return nil, invalidf("purge needs a volume and a node")
	}
	body, err := encodeRecord(magicTombstone, tombstone{Volume: id, Node: owner.Nodes[0], Time: time.Now().UTC()})
	if err != nil {
		return nil, err
	}
	p := &purger{walker: walker{b: steady(b), id: id}, owner: owner}
	if p.final, err = readTombstone(ctx, p.b, id); p.final != nil || err != nil {
		return p, err
	}
	if p.last, err = p.highestEpoch(ctx); err != nil {
		return nil, err
	}
	for sent := false; p.last < math.MaxUint64-2; p.last++ {
		if p.last, err = p.lastUsedEpoch(ctx, p.last); err == nil {
			err = p.checkOwner(ctx)
		}
		if err == nil {
			err = p.checkHolds(ctx)
		}
		if err == nil {
			sent = true
			err = putOnce(ctx, p.b, LogKey(id, Position{Epoch: p.last + 1}), body)
		}
		switch {
		case err == nil:
			return p, nil
		case errors.Is(err, ErrPurged): // by an earlier attempt
			p.last--
			return p, nil
		case errors.Is(err, errTaken):
		case sent && !errors.Is(err, ErrNotOwner) && !errors.Is(err, ErrHeld):
			return nil, fmt.Errorf("%w: %w", ErrPurgeIncomplete, err)
		default:
			return nil, err
		}
	}
	return nil, corruptf("epoch %d in the bucket for volume %v", p.last, id)
}

// checkOwner returns ErrNotOwner unless the last writer up to epoch p.last is the caller or one of
// its predecessors.
func (p *purger) checkOwner(ctx context.Context) error {
	h, err := p.lastOwner(ctx, p.last)
	if h == nil {
		return err
	}
	o := p.owner
	owns := slices.Contains(o.Nodes, h.Writer.Node)
	if o.Generation != 0 {
		owns = h.Generation <= o.Generation && (owns || h.Epoch < o.Epoch)
	}
	own := Uploaded{Epoch: o.Epoch, Generation: cmp.Or(o.Generation, h.Generation), Writer: o.Writer, terms: o.terms}.lineage()
	if o.Writer != (Identity{}) && own.Locate(termOf(h).At(0)) == lineage.Forked {
		owns = false
	}
	if owns && o.Since != 0 && lineage.EverRestored(h.Generation) {
		first, err := p.lastOwner(ctx, min(o.Since, h.Epoch))
		if err != nil {
			return err
		}
		owns = first != nil && lineage.SameRestore(first.Generation, h.Generation)
	}
	if !owns {
		return fmt.Errorf("%w (node %v, epoch %d, generation %d)", ErrNotOwner, h.Writer.Node, h.Epoch, h.Generation)
	}
	return nil
}

// fence stops the last writer, then puts the tombstone that readers find without the log.
func (p *purger) fence(ctx context.Context) error {
	if p.final != nil {
		return nil
	}
	if p.last != 0 {
		by := NewIdentity(p.owner.Nodes[0])
		hole, err := p.fenceEnd(ctx, p.last, by)
		if err == nil && !hole.IsZero() {
			err = p.fenceFrom(ctx, hole, by)
		}
		if err != nil {
			return err
		}
	}
	table, err := finalTable(ctx, p.b, p.id, p.last)
	if err != nil {
		return err
	}
	parent, _ := table.Origin()
	pins := table.Pins()
	for _, pin := range p.extraPins {
		if !slices.Contains(pins, pin) {
			pins = append(pins, pin)
		}
	}
	p.final, err = putTombstone(ctx, p.b, tombstone{p.id, p.owner.Nodes[0], time.Now().UTC(), parent.Volume, pins})
	return err
}

// putTombstone puts t at the fixed key, and returns the tombstone that is there afterwards.
func putTombstone(ctx context.Context, b objectstore.Bucket, t tombstone) (*tombstone, error) {
	body, err := encodeRecord(magicTombstone, t)
	if err == nil {
		err = putOnce(ctx, b, tombstoneKey(t.Volume), body)
	}
	if !errors.Is(err, errTaken) {
		return &t, err
	}
	first, err := readTombstone(ctx, b, t.Volume)
	if first == nil && err == nil {
		err = fmt.Errorf("%w: %s is taken and cannot be read", objectstore.ErrUnknown, tombstoneKey(t.Volume))
	}
	return first, err
}

// isPermanent reports whether an object is a fence or a tombstone.
func isPermanent(ctx context.Context, b objectstore.Bucket, id uuid.UUID, info objectstore.Info) (bool, error) {
	pos, inLog := parsePosition(strings.TrimPrefix(info.Key, logPrefix(id)))
	if !inLog || info.Size > HeaderBlock {
		return info.Key == tombstoneKey(id), nil
	}
	h, err := readHeader(ctx, b, id, pos, -1)
	switch {
	case errors.Is(err, ErrPurged):
		return true, nil
	case unreadable(err):
		return false, nil
	}
	return err == nil && h.Kind == KindFence, err
}

// Purge deletes every object of the volume, including fences and tombstones, and returns their
// number. The caller must ensure that nobody serves the volume, and that it has no clones. If
// interrupted, call it again.
//
// Deprecated: Purge cannot tell whether another site has restored the volume. Use PurgeOwned.
func Purge(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (int, error) {
	purgeWorkingSets(ctx, steady(b), id)
	return deleteObjects(ctx, steady(b), id, func(context.Context, objectstore.Info) (bool, error) { return false, nil })
}

// deleteObjects deletes the checkpoints first and then the log from its start, so that the
// remainder never reads as a shorter volume.
func deleteObjects(ctx context.Context, b objectstore.Bucket, id uuid.UUID, keep func(context.Context, objectstore.Info) (bool, error)) (n int, err error) {
	deletePage := func(page []objectstore.Info) error {
		var keys []string
		for _, info := range page {
			if kept, err := keep(ctx, info); err != nil {
				return err
			} else if !kept {
				keys = append(keys, info.Key)
			}
		}
		// The first key goes alone: a failed batch may delete any subset.
		for batch := 1; len(keys) > 0; batch = len(keys) {
			if err := b.Delete(ctx, keys[:batch]...); err != nil {
				return about("delete", keys[0], err)
			}
			n, keys = n+batch, keys[batch:]
		}
		return nil
	}
	for _, prefix := range []string{checkpointPrefix(id), volumePrefix(id)} {
		for before := -1; before != n; { // a late upload may land behind the listing
			before = n
			if err := eachPage(ctx, b, prefix, "", deletePage); err != nil {
				return n, err
			}
		}
	}
	return n, nil
}
