package volumelog

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// Pair is a bucket and a copy of it that a gateway keeps current. Its methods need no encryption
// keys, and change nothing in a copy that has diverged. They may be called concurrently.
type Pair struct {
	From, To objectstore.Bucket
	// Owned reports whether some node keeps a volume current. Sync waits for such a parent or
	// clone, and copies any other itself.
	Owned func(uuid.UUID) bool
	// Reserve waits until an object of the given size may be held in memory.
	Reserve func(ctx context.Context, bytes int64) (release func(), err error)
	// Pace, if set, waits until an object of the given size may be copied. Retries do not call it again.
	Pace func(ctx context.Context, bytes int64) error
	// Repaired, if set, is told of each object of a volume that was put back into From.
	Repaired func(volume uuid.UUID, key string)
	// KeepsPins, if set, reports whether the copy may store pins that the source's log does not
	// give it. That needs format level 5.
	KeepsPins func() bool
	// Compared, if set, spares Sync the objects of past epochs that it has compared before.
	Compared *Comparisons
}

// Synced is the state of a volume's copy after Pair.Sync.
type Synced struct {
	Position  Position // of the first object that the copy's log lacks
	LSN       uint64
	Time      time.Time // of LSN
	Snapshots *SnapshotTable
	Beyond    []objectstore.Info // in the source, and not copied because they follow an upload in flight
	Repaired  int                // corrupt objects of the copy that were replaced
	PutBack   int                // lost objects of the source that were put back; also set with an error
	Copied    int64              // objects that the last pass added to the copy
	Newest    objectstore.Info   // of the objects that the copy had before the last pass
}

// Sync copies what the source held of a volume when the call began. It lists the volume in both
// buckets. The copy stays restorable throughout, or is marked as incomplete if it is the first.
// Sync returns ErrFenced unless epoch is the source's last. An epoch of 0 matches any.
func (b *Pair) Sync(ctx context.Context, id uuid.UUID, epoch uint64) (Synced, error) {
	for round, repaired, putBack := 1, 0, 0; ; round++ {
		s, again, err := b.syncOnce(ctx, id, epoch)
		if d := (*differsError)(nil); errors.As(err, &d) {
			if again = b.repairUnchecked(ctx, id, epoch, d.key); again {
				putBack++
			} else {
				again, err = b.explain(ctx, id, d.key, err, &repaired)
			}
		}
		if !again || round == mirrorRounds {
			s.Repaired, s.PutBack = repaired, putBack
			return s, err
		}
	}
}

// syncOnce makes one pass. With again, the source has collected what the pass had planned to copy.
func (b *Pair) syncOnce(ctx context.Context, id uuid.UUID, epoch uint64) (s Synced, again bool, err error) {
	m := &Copier{From: steady(b.From), To: steady(b.To), pair: b}
	term := Term{Epoch: epoch, Open: epoch != 0}
	if err := term.check(ctx, m.From, id); err != nil {
		return s, false, err
	}
	if _, err := b.sharedOwner(ctx, id); err != nil && !errors.Is(err, ErrPurged) {
		return s, false, err
	}
	plans, err := m.planAll(ctx, []uuid.UUID{id}, false)
	if err != nil {
		return s, false, err
	}
	p := plans[id]
	p.term = term
	parent, _ := p.ancestry.Origin()
	switch {
	case p.Err == nil && epoch != 0 && p.end.Epoch != epoch:
		return s, false, fmt.Errorf("%w: the log has left epoch %d", ErrFenced, epoch)
	case p.first, p.present[LogKey(id, originOf(parent.Position))].Key == "": // or the copy was rolled back
		err = b.awaitAncestors(ctx, id, p.ancestry)
	}
	if err == nil {
		err = m.copyVolume(ctx, p, plans)
	}
	if err != nil {
		return s, false, err
	} else if p.Err != nil {
		return s, p.vanished.Load(), p.Err
	}
	if !p.remains {
		w := &walker{b: m.To, id: id}
		if err := w.readTable(ctx); err != nil {
			return s, false, fmt.Errorf("the copy cannot be read: %w", err)
		}
		if _, err := b.sharedOwner(ctx, id); err != nil { // a restore may have come in between
			return s, false, err
		}
		if w.pos.Before(p.end) || w.pos.Epoch != p.end.Epoch {
			return s, false, badCopyf("its log ends at %v instead of %v", w.pos, p.end)
		}
		s = Synced{Position: w.pos, LSN: w.lsn, Time: w.time, Snapshots: w.snapshots, Copied: m.Objects.Load(), Newest: p.old.newest}
		for _, o := range p.present {
			if role, _ := roleOf(id, o.Key); role != RoleOther && cmp.Or(o.Modified.Compare(s.Newest.Modified), cmp.Compare(o.Key, s.Newest.Key)) > 0 {
				s.Newest = o
			}
		}
		s.Beyond = slices.DeleteFunc(p.beyond, func(o objectstore.Info) bool { return o.Key < LogKey(id, w.pos) })
	}
	if p.first {
		// A successor that has found nothing makes its own first copy, in any order.
		if err = term.check(ctx, m.From, id); err == nil {
			err = markComplete(ctx, m.To, id)
		}
	}
	return s, false, err
}

// sharedOwner returns a header of the copy's last owner, or nil if it had none. It fails unless the
// source is known to have had that owner too: with ErrDiverged if it has not, and with ErrPurged if
// the source was purged.
func (b *Pair) sharedOwner(ctx context.Context, id uuid.UUID) (*Header, error) {
	from, to := &walker{b: steady(b.From), id: id}, &walker{b: steady(b.To), id: id}
	h, err := to.newestOwner(ctx)
	if errors.Is(err, ErrPurged) {
		return nil, cmp.Or(from.checkTombstone(ctx), errPurgedThere)
	} else if h == nil {
		return nil, err
	}
	l, err := from.readLiveLineage(ctx, h.Epoch, h.Epoch)
	if err != nil {
		return nil, err
	}
	verdict := l.Locate(termOf(h).At(0))
	if verdict == lineage.Ahead {
		if ours, err := from.newestOwner(ctx); err != nil {
			return nil, err
		} else if ours == nil { // the source was emptied
			verdict = lineage.Unknown
		}
	}
	if verdict == lineage.Unknown {
		return nil, fmt.Errorf("the source is damaged: %s is missing or corrupt", LogKey(id, Position{Epoch: h.Epoch}))
	} else if err := requireTerm(l, h); err != nil {
		return nil, err
	}
	return h, nil
}

// requireTerm returns ErrDiverged unless l has the term of h, a header of a copy's last owner.
func requireTerm(l lineage.Lineage, h *Header) error {
	if !l.Has(termOf(h).At(0)) {
		return errTakenOver(h)
	}
	return nil
}

var errPurgedThere = fmt.Errorf("%w: the volume was purged there", ErrDiverged)

// CheckHistory returns ErrDiverged if the copy has had an owner of its own. Unlike Sync it does not
// need the source: u is what the owner has uploaded.
func (b *Pair) CheckHistory(ctx context.Context, id uuid.UUID, u Uploaded) error {
	h, err := (&walker{b: steady(b.To), id: id}).newestOwner(ctx)
	switch {
	case errors.Is(err, ErrPurged):
		return errPurgedThere
	case h == nil:
		return err
	case h.Epoch < u.Epoch && !u.replacedBy(h): // an owner need not know all its predecessors
		return nil
	}
	return requireTerm(u.lineage(), h)
}

// explain handles a key that differs between the buckets. It replaces a corrupt object of the copy, and
// counts that. It returns ErrDiverged if the copy has a foreign object, or else the cause.
func (b *Pair) explain(ctx context.Context, id uuid.UUID, key string, cause error, repaired *int) (again bool, err error) {
	copied, err := readIntact(ctx, b.To, id, key)
	h, _ := DecodeHeader(copied)
	if errors.Is(err, objectstore.ErrCorrupt) {
		if err := replace(ctx, b.From, b.To, id, key); err != nil {
			return false, err
		}
		*repaired++
		return true, cause
	} else if err != nil {
		return false, errors.Join(cause, err)
	}
	if h != nil && h.Writer == tempFencer { // a late request of an interrupted update
		if newer, err := listCheckpoints(ctx, steady(b.To), id, h.Position()); err != nil || len(newer) == 0 {
			return false, errors.Join(cause, err)
		}
		return true, errors.Join(cause, b.To.Delete(ctx, key))
	}
	original, err := readIntact(ctx, b.From, id, key)
	if fence, _ := DecodeHeader(original); h != nil && h.Kind == KindData && fence != nil && fence.Kind == KindFence {
		// On a collected key, it is a late fence. A former owner has just copied the object, which the next plan accepts.
		if newer, err := listCheckpoints(ctx, steady(b.From), id, h.Position()); err != nil || len(newer) > 0 {
			return err == nil, errors.Join(cause, err)
		}
	}
	author := lineage.Unknown
	if p, named := pointOf(key, copied); named {
		var failed error
		if author, failed = locateTerm(ctx, b.To, id, p); failed != nil && !errors.Is(failed, ErrPurged) {
			return false, errors.Join(cause, failed)
		}
	}
	differs := err == nil && !bytes.Equal(original, copied)
	fencedThere := errors.Is(err, objectstore.ErrNotFound) && h != nil && h.Kind == KindFence
	if author == lineage.Forked || differs || fencedThere {
		return false, fmt.Errorf("%w: %s was written there by another gateway", ErrDiverged, key)
	}
	return false, cause
}

// awaitAncestors returns nil once the copy has the snapshots that a clone inherits from, with its pin.
func (b *Pair) awaitAncestors(ctx context.Context, clone uuid.UUID, t *SnapshotTable) error {
	if _, needed := t.Origin(); !needed {
		return nil
	}
	for copied := uuid.Nil; ; {
		behind, err := new(ancestorPins).unpinned(ctx, steady(b.To), clone, t, true)
		if err != nil {
			return err
		}
		incomplete, err := IncompleteCopies(ctx, b.To)
		if err != nil {
			return err
		}
		for _, a := range t.Ancestors {
			if behind != uuid.Nil {
				break
			}
			if lacks, err := b.lacksSnapshot(ctx, a); err != nil {
				return err
			} else if lacks || slices.Contains(incomplete, a.Volume) {
				behind = a.Volume
			}
		}
		switch {
		case behind == uuid.Nil:
			return nil
		case b.Owned(behind):
			return fmt.Errorf("%w: its ancestor %s must be copied first", ErrOutOfTurn, behind)
		case behind == copied:
			return fmt.Errorf("its ancestor %s was purged before the copy had this clone: flatten the clone, finalize a pending upgrade, or wait until the purge reaches the copy", behind)
		}
		if _, err := b.Sync(ctx, behind, 0); err != nil && !errors.Is(err, ErrBadCopy) {
			return fmt.Errorf("its ancestor %s: %w", behind, err)
		}
		if copied = behind; b.keepsPins() {
			if err := b.graftRemains(ctx, behind); err != nil { // not wrapped: the clone itself has not diverged
				return fmt.Errorf("its purged ancestor %s: %v", behind, err)
			}
		}
	}
}

// lacksSnapshot reports whether only the source has the snapshot that a clone inherits. A pin does not
// prove otherwise: after a rollback of the copy, a site that had restored the ancestor there stores it again.
func (b *Pair) lacksSnapshot(ctx context.Context, a Ancestor) (bool, error) {
	key := SnapshotKey(a.Volume, a.Position)
	if copied, err := exists(ctx, steady(b.To), key); copied || err != nil {
		return false, err
	}
	return exists(ctx, steady(b.From), key)
}

// ErrOutOfTurn means that Pair.Sync must wait for the copy of a parent or a clone.
var ErrOutOfTurn = errors.New("waiting for another volume")

// Put stores an object of the source in the copy. The error Is ErrBadCopy if another has its key.
func (b *Pair) Put(ctx context.Context, key string, body []byte) error {
	if err := b.pace(ctx, body); err != nil {
		return err
	}
	err := putOnce(ctx, steady(b.To), key, body)
	if errors.Is(err, errTaken) {
		return errDiffers(key)
	}
	return err
}

func (b *Pair) pace(ctx context.Context, body []byte) error {
	if b == nil || b.Pace == nil {
		return nil
	}
	return b.Pace(ctx, int64(len(body)))
}

// Get returns an object of the source, once its checksums have been verified.
func (b *Pair) Get(ctx context.Context, key string) ([]byte, error) {
	return readIntact(ctx, b.From, ParseKey(key).Volume, key)
}

// Key is what the name of an object says of it.
type Key struct {
	Volume    uuid.UUID // uuid.Nil if the object belongs to no volume
	Log       Position  // zero unless it is a log object, and not a thinned one
	Snapshot  Position  // zero unless it is a snapshot's manifest
	Tombstone bool      // at its fixed key
	Deletion  bool      // the record that the volume was deleted without a purge
}

// ParseKey parses any key of a bucket.
func ParseKey(key string) (k Key) {
	name, _, _ := strings.Cut(strings.TrimPrefix(key, format.VolumesPrefix), "/")
	id, err := uuid.Parse(name)
	if err != nil || !strings.HasPrefix(key, volumePrefix(id)) {
		return k
	}
	if p, inLog := parsePosition(strings.TrimPrefix(key, logPrefix(id))); inLog {
		k.Log = p
	} else if p, found := parsePosition(strings.TrimPrefix(key, format.SnapshotPrefix(id))); found {
		k.Snapshot = p
	}
	k.Volume, k.Tombstone, k.Deletion = id, key == tombstoneKey(id), strings.HasPrefix(key, deletionPrefix(id))
	return k
}
