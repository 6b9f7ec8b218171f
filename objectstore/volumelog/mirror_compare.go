package volumelog

import (
	"context"
	"errors"
	"strings"
	"sync"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// oldLog is the part of a large copy's log that precedes its second newest checkpoint. No update walks
// it, so it is compared with the source a page at a time, and an object that both buckets have takes one
// bit. The zero value is empty.
type oldLog struct {
	after, through string             // the keys that have yet to be listed
	page           []objectstore.Info // listed, and not yet compared

	matched map[Position]uint64 // a bit for each of 64 objects, by epoch and Seq/64
	count   int
	newest  objectstore.Info // of the matched objects
}

func (l *oldLog) has(p Position) bool {
	return l.matched[Position{Epoch: p.Epoch, Seq: p.Seq / 64}]>>(p.Seq%64)&1 != 0
}

func (l *oldLog) add(p Position, o objectstore.Info) {
	l.matched[Position{Epoch: p.Epoch, Seq: p.Seq / 64}] |= 1 << (p.Seq % 64)
	if l.count++; !o.Modified.Before(l.newest.Modified) {
		l.newest = o
	}
}

// listCopy fills p.present, except for the keys of p.old.
func (m *Copier) listCopy(ctx context.Context, p *copyPlan) error {
	var older, newer Position
	p.present = map[string]objectstore.Info{}
	take := func(page []objectstore.Info) error {
		for _, o := range page {
			p.present[o.Key] = o
			if at, ok := parsePosition(strings.TrimPrefix(o.Key, checkpointPrefix(p.ID))); ok {
				older, newer = newer, at
			}
		}
		last, through := page[len(page)-1].Key, format.JustBefore(p.ID, older)
		if m.Recheck || len(page) < request.ListMax || last < logPrefix(p.ID) || last >= through {
			return nil
		}
		p.old = oldLog{after: last, through: through, matched: map[Position]uint64{}}
		return errWindowEnds
	}
	if err := eachVolumePage(ctx, m.To, p.ID, take); !errors.Is(err, errWindowEnds) {
		return err
	}
	return eachPage(ctx, m.To, volumePrefix(p.ID), p.old.through, take)
}

// listOld adds the keys of p.old up to the given one to p.present.
func (m *Copier) listOld(ctx context.Context, p *copyPlan, upTo string) (err error) {
	l := &p.old
	for upTo = min(upTo, l.through); ; {
		for ; len(l.page) > 0 && l.page[0].Key <= upTo; l.page = l.page[1:] {
			p.present[l.page[0].Key] = l.page[0]
		}
		if l.after >= upTo {
			return nil
		}
		if l.page, err = m.To.List(ctx, logPrefix(p.ID), l.after, request.ListMax); err != nil {
			return about("list", logPrefix(p.ID), err)
		}
		if l.after = l.through; len(l.page) == request.ListMax {
			l.after = l.page[request.ListMax-1].Key
		}
	}
}

// listSource returns the source's objects and completes p.present. Both lack the data objects that
// match in p.old, except for the last of each epoch, which compareListings reads.
func (m *Copier) listSource(ctx context.Context, p *copyPlan) (map[string]objectstore.Info, error) {
	source := map[string]objectstore.Info{}
	var lastKey string
	var last Position
	err := eachVolumePage(ctx, m.From, p.ID, func(page []objectstore.Info) error {
		for _, o := range page {
			if source[o.Key] = o; o.Key > p.old.through {
				continue
			}
			if err := m.listOld(ctx, p, o.Key); err != nil {
				return err
			}
			if at, ok := dataPosition(p.ID, o); ok && p.present[o.Key].Size == o.Size {
				if lastKey != "" && at.Epoch == last.Epoch {
					p.old.add(last, p.present[lastKey])
					delete(p.present, lastKey)
					delete(source, lastKey)
				}
				lastKey, last = o.Key, at
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return source, m.listOld(ctx, p, p.old.through)
}

// Comparisons remembers what the last comparison of each volume has found. The zero value is ready for use.
type Comparisons struct {
	equal sync.Map // a volume's UUID to its equalObjects.now
}

// equalObjects are the objects of past epochs that were read from both buckets, and found equal. Each is
// known by its two entries in the listings. Without them, a comparison would cost more after each failover.
type equalObjects struct{ before, now map[[2]uint64]bool }

// recall returns the findings of a volume's last comparison. b may be nil.
func (b *Pair) recall(id uuid.UUID) *equalObjects {
	e := &equalObjects{now: map[[2]uint64]bool{}}
	if b != nil && b.Compared != nil {
		found, _ := b.Compared.equal.Load(id)
		e.before, _ = found.(map[[2]uint64]bool)
	}
	return e
}

func (b *Pair) remember(id uuid.UUID, e *equalObjects) {
	switch {
	case b == nil || b.Compared == nil:
	case len(e.now) > 0:
		b.Compared.equal.Store(id, e.now)
	default:
		b.Compared.equal.Delete(id)
	}
}

// check calls compare, unless the object is of a past epoch and is listed as when it was found equal.
func (e *equalObjects) check(original, copied objectstore.Info, past bool, compare func() (bool, error)) (same bool, err error) {
	listed := [2]uint64{(&StoredObject{Info: original}).fingerprint(), (&StoredObject{Info: copied}).fingerprint()}
	if same = past && e.before[listed]; !same {
		same, err = compare()
	}
	if dated := !original.Modified.IsZero() && !copied.Modified.IsZero(); same && past && dated && err == nil {
		e.now[listed] = true
	}
	return same, err
}

// dataPosition returns the position of a log object that has a payload.
func dataPosition(id uuid.UUID, o objectstore.Info) (Position, bool) {
	role, at := roleOf(id, o.Key)
	return at, role == RoleData && o.Size > HeaderBlock
}

// compareWindow is the most keys of the source that one step of Pair.Delete holds.
const compareWindow = 1 << 15

// listWindow returns the keys of a window that starts at from. It ends at the first log object after limit keys.
func listWindow(ctx context.Context, b objectstore.Bucket, id uuid.UUID, from Position, limit int) (keys map[string]objectstore.Info, w Window, err error) {
	keys, w = map[string]objectstore.Info{}, Window{From: from}
	take := func(page []objectstore.Info) error {
		for _, o := range page {
			if at, ok := dataPosition(id, o); ok && len(keys) >= limit && from.Before(at) {
				w.To = at
				return errWindowEnds
			}
			keys[o.Key] = o
		}
		return nil
	}
	if from.IsZero() {
		err = eachVolumePage(ctx, b, id, take)
	} else {
		err = eachPage(ctx, b, volumePrefix(id), format.JustBefore(id, from), take)
	}
	if errors.Is(err, errWindowEnds) {
		err = nil
	}
	return keys, w, err
}
