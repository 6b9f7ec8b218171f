package volumelog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/internal/siteclock"
	"github.com/isergate/isergate/objectstore"
)

// The fences and tombstones of a purge stop former owners, release the volume's pin on its parent,
// and let mirrors repeat the purge. They expire when all three are done. The node that purged the
// volume finds them again through a note, which needs format level 5:
//
//	purged/<node>/<time>-<volume>
//
// <time> is in seconds, as 16 hex digits. Without a note they stay, which is always safe.

const magicPurgeNote = "ISERGEXP"

// PurgeNote keeps what expiry needs from the open objects that a purge deletes.
type PurgeNote struct {
	Volume   uuid.UUID   `json:"volume"`
	Owners   []uuid.UUID `json:"owners"`            // every node that opened an epoch
	Parent   uuid.UUID   `json:"parent,omitzero"`   // of a clone
	Snapshot Position    `json:"snapshot,omitzero"` // the origin in that parent
}

func purgeNotePrefix(node uuid.UUID) string { return "purged/" + node.String() + "/" }

// PreparePurgeNote reads a volume's owners, between BeginPurge and PurgeOwned. It returns nil if the
// tombstones must stay: the volume was restored, so that only the bucket can stop its earlier site,
// or its owners are no longer known.
func PreparePurgeNote(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (*PurgeNote, error) {
	b = steady(b)
	for n, epoch := (&PurgeNote{Volume: id}), uint64(0); ; {
		h, err := nextOpen(ctx, b, id, epoch)
		switch {
		case errors.Is(err, ErrPurged):
			if swept, err := exists(ctx, b, tombstoneKey(id)); swept || err != nil { // by an earlier attempt
				return nil, err
			}
			return n, nil
		case unreadable(err):
			return nil, nil
		case h == nil || lineage.EverRestored(h.Generation):
			return nil, err
		case isOrigin(h):
			parent, _ := h.Snapshots.Origin()
			n.Parent, n.Snapshot = parent.Volume, parent.Position
		}
		if epoch = h.Epoch; !slices.Contains(n.Owners, h.Writer.Node) {
			n.Owners = append(n.Owners, h.Writer.Node)
		}
	}
}

// Put stores the note for a node's Expiry, after PurgeOwned has succeeded. It needs format level 5.
func (n *PurgeNote) Put(ctx context.Context, b objectstore.Bucket, node uuid.UUID) error {
	body, err := encodeRecord(magicPurgeNote, n)
	if err != nil {
		return err
	}
	return putOnce(ctx, steady(b), fmt.Sprintf("%s%016x-%s", purgeNotePrefix(node), max(0, time.Now().Unix()), n.Volume), body)
}

// parsePurgeNoteName parses the part of a note's key after the prefix.
func parsePurgeNoteName(name string) (at time.Time, volume uuid.UUID, ok bool) {
	digits, rest, _ := strings.Cut(name, "-")
	seconds, err := strconv.ParseInt(digits, 16, 64)
	if err == nil {
		volume, err = uuid.Parse(rest)
	}
	return time.Unix(seconds, 0), volume, err == nil && name == fmt.Sprintf("%016x-%s", seconds, volume)
}

// Expiry deletes the fences and tombstones of one node's purges.
type Expiry struct {
	Bucket  objectstore.Bucket
	Mirrors []objectstore.Bucket // all mirrors of Bucket
	// Nodes is the caller's node, followed by the other members of its cluster. None of them may
	// still serve a volume that is not Listed. A volume that had any other owner keeps its tombstones.
	Nodes  []uuid.UUID
	Listed func(volume uuid.UUID) bool
	// Before excludes later purges, whose delayed requests may still arrive.
	Before time.Time
	// MinAge, if set, also excludes the purges that are younger by the store's clock.
	MinAge time.Duration
}

// Run can be interrupted and repeated. With no note due, it makes one request.
func (e Expiry) Run(ctx context.Context) error {
	var buckets []expiryBucket
	for _, b := range append([]objectstore.Bucket{e.Bucket}, e.Mirrors...) {
		buckets = append(buckets, expiryBucket{steady(b), new(sync.Map)})
	}
	notes, ctx := errgroup.WithContext(ctx)
	notes.SetLimit(fetchWindow)
	prefix := purgeNotePrefix(e.Nodes[0])
	listing, store := siteclock.OfStore(ctx)
	err := eachPage(listing, buckets[0], prefix, "", func(page []objectstore.Info) error {
		for _, o := range page {
			at, id, ok := parsePurgeNoteName(strings.TrimPrefix(o.Key, prefix))
			if ok && !at.Before(e.Before) {
				return errHalt
			} else if !ok || e.Listed(id) || e.MinAge > 0 && !store.Confirms(o.Modified, e.MinAge) {
				continue
			}
			notes.Go(func() error {
				finished, err := e.expire(ctx, buckets, o.Key, id)
				if finished && err == nil {
					err = deleteKeys(ctx, buckets[0], []string{o.Key})
				}
				if err != nil && !unreadable(err) { // damage keeps only this volume's tombstones
					return fmt.Errorf("volume %s: %w", id, err)
				}
				return nil
			})
		}
		return nil
	})
	if failed := notes.Wait(); failed != nil || errors.Is(err, errHalt) {
		return failed
	}
	return err
}

// expire reports whether the note at key is no longer needed. The source is the first of the
// buckets. It is cleared last, because a mirror's purge relies on it.
func (e Expiry) expire(ctx context.Context, buckets []expiryBucket, key string, id uuid.UUID) (bool, error) {
	var n PurgeNote
	if err := readRecord(ctx, buckets[0], key, magicPurgeNote, &n); err != nil {
		return false, err
	}
	if n.Volume != id || slices.ContainsFunc(n.Owners, func(node uuid.UUID) bool { return !slices.Contains(e.Nodes, node) }) {
		return true, nil
	}
	t, err := readTombstone(ctx, buckets[0], id)
	if t == nil {
		return true, err
	}
	keys := make([][]string, len(buckets))
	for i, b := range buckets {
		var free bool
		if keys[i], free, err = b.unneeded(ctx, id, t.Node); !free || err != nil {
			return false, err
		}
		if pinned, err := b.pinnedInParent(ctx, &n); pinned || err != nil {
			return false, err
		}
	}
	for i, b := range slices.Backward(buckets) {
		purgeWorkingSets(ctx, b, id) // one may have arrived after the purge
		if len(keys[i]) == 0 {
			continue
		}
		rest := slices.DeleteFunc(keys[i], func(key string) bool { return key == tombstoneKey(id) })
		if err := deleteKeys(ctx, b, append(rest, completeKey(id))); err != nil {
			return false, err
		}
		if err := deleteKeys(ctx, b, []string{tombstoneKey(id)}); err != nil { // last, so that the rest reads as purged
			return false, err
		}
	}
	return true, nil
}

// expiryBucket is a bucket during one run.
type expiryBucket struct {
	objectstore.Bucket
	pins *sync.Map // *parentPins by parent
}

type parentPins struct {
	read chan struct{} // closed when the rest is set
	pins []Pin
	err  error
}

// pinsOf reads each parent once. That is enough, because a purged clone gets no new pin.
func (b expiryBucket) pinsOf(ctx context.Context, parent uuid.UUID) ([]Pin, error) {
	entry, known := b.pins.LoadOrStore(parent, &parentPins{read: make(chan struct{})})
	p := entry.(*parentPins)
	if !known {
		p.pins, p.err = readPins(ctx, b, parent)
		close(p.read)
	}
	<-p.read
	return p.pins, p.err
}

// unneeded returns the keys of a volume, if it has none, or if the given node has purged it in this
// bucket and no clone there needs it.
func (b expiryBucket) unneeded(ctx context.Context, id, purgedBy uuid.UUID) (keys []string, ok bool, _ error) {
	t, err := readTombstone(ctx, b, id)
	switch {
	case err != nil:
		return nil, false, err
	case t == nil:
		found, err := Exists(ctx, b, id)
		return nil, !found, err
	case t.Node != purgedBy && t.Node != uuid.Nil: // a mirror cancels a clone that it never got
		return nil, false, nil
	}
	for _, p := range slices.Backward(t.Pins) {
		if holds, err := pinHoldsIn(ctx, p, b); holds || err != nil {
			return nil, false, err
		}
	}
	err = eachKey(ctx, b, id, func(o objectstore.Info) { keys = append(keys, o.Key) })
	return keys, true, err
}

// pinnedInParent reports whether the parent still names a purged clone. Without the clone's
// tombstone that pin would hold again, so a purged parent expires before its clones.
func (b expiryBucket) pinnedInParent(ctx context.Context, n *PurgeNote) (bool, error) {
	if n.Parent == uuid.Nil {
		return false, nil
	}
	mark := keptPinKey(n.Parent, Pin{Clone: n.Volume, Snapshot: n.Snapshot})
	if kept, err := exists(ctx, b, mark); err != nil {
		return true, err
	} else if kept { // a concurrent purge of the parent may have read it, so the next run decides
		return true, deleteKeys(ctx, b, []string{mark})
	}
	// A live parent keeps the manifest of a pinned snapshot. That usually saves reading its log.
	needed, err := exists(ctx, b, SnapshotKey(n.Parent, n.Snapshot))
	if !needed && err == nil {
		needed, err = exists(ctx, b, tombstoneKey(n.Parent))
	}
	if !needed || err != nil {
		return false, err
	}
	pins, err := b.pinsOf(ctx, n.Parent)
	if errors.Is(err, ErrNoVolume) { // its purge or its first copy is unfinished
		return true, nil
	}
	return pinsClone(pins, n.Volume), err
}

// checkNotRestored returns ErrDiverged if a volume that the source may have purged was restored in
// the copy. Only a volume that the source never restored can have lost its fences there.
func (b *Pair) checkNotRestored(ctx context.Context, id uuid.UUID) error {
	_, diverged := b.purgedOwner(ctx, id)
	if errors.Is(diverged, ErrPurged) {
		return b.checkPurgedAsInSource(ctx, id)
	} else if !errors.Is(diverged, ErrDiverged) {
		return diverged
	}
	if found, err := Exists(ctx, steady(b.From), id); err != nil {
		return err
	} else if found {
		return diverged
	}
	h, err := (&walker{b: steady(b.To), id: id}).newestOwner(ctx)
	if h != nil && lineage.EverRestored(h.Generation) {
		return diverged
	}
	return err
}

// checkPurgedAsInSource returns ErrDiverged if a volume was restored in the copy, and then purged
// there. The clones that it has left may be unknown to the source.
func (b *Pair) checkPurgedAsInSource(ctx context.Context, id uuid.UUID) error {
	to := steady(b.To)
	there, err := readTombstone(ctx, to, id)
	if there == nil && err == nil {
		there, err = readBegunPurge(ctx, to, id)
	}
	if err != nil {
		return err
	}
	if there != nil { // otherwise the fences alone decide
		if t, err := readTombstone(ctx, steady(b.From), id); err != nil || t != nil && t.Node == there.Node {
			return err
		}
	}
	for epoch := uint64(0); ; {
		if epoch, err = laterEpoch(ctx, to, id, epoch); epoch == 0 || err != nil {
			return err
		}
		if fence, err := lastFence(ctx, to, id, epoch); err != nil {
			return err
		} else if fence != nil && lineage.EverRestored(fence.Generation) {
			return fmt.Errorf("%w: the volume was purged there after a restore", ErrDiverged)
		}
	}
}
