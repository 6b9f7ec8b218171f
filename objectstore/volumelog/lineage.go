package volumelog

import (
	"context"
	"fmt"
	"math"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// This file reads a log's lineage from a bucket. Package lineage draws the conclusions.

func id(w Identity) lineage.Writer { return lineage.WriterOf(w.Nonce) }

// termOf returns what an open or data object shows of its writer's term.
func termOf(h *Header) lineage.Term {
	t := lineage.Term{Epoch: h.Epoch, Generation: h.Generation, Writer: id(h.Writer), Node: h.Writer.Node, Substitute: h.Writer.Node == toolNode}
	if h.Seq <= 1 && h.FirstLSN > 0 && !t.Substitute {
		t.Kept, t.KeptKnown = h.FirstLSN-1, true
	}
	return t
}

// ownerOf returns a header that names the owner who wrote a checkpoint.
func ownerOf(m *Manifest) *Header {
	return &Header{Epoch: m.Epoch, Generation: m.Generation, Writer: m.Writer, Attributes: m.Attributes, Records: m.Records}
}

// Point returns the state that the receipt stands for.
func (r Receipt) Point() lineage.Point {
	return lineage.Point{Epoch: r.Position.Epoch, Generation: r.Generation, Writer: id(r.Writer), LSN: r.LSN}
}

// lineage returns the terms that the owner knows, ending with its own.
func (u Uploaded) lineage() lineage.Lineage {
	own := lineage.Term{Epoch: u.Epoch, Generation: u.Generation, Writer: id(u.Writer)}
	if u.terms.Last().At(0) == own.At(0) {
		return u.terms
	}
	return lineage.Lineage{own}
}

// replacedBy reports whether h, the first object of a bucket's newest epoch, stems from a successor
// of the owner or from another history.
func (u Uploaded) replacedBy(h *Header) bool {
	if h.Kind == KindFence && h.Epoch < u.Epoch { // not a term, and possibly the owner's own fence
		return h.Generation > u.Generation
	}
	return u.lineage().Contradicts(termOf(h).At(0))
}

// enter notes the term of an object that continues the walker's log.
func (w *walker) enter(h *Header) {
	if h.Epoch > w.terms.Last().Epoch {
		record := recordedBy(h)
		if len(w.terms) == 0 || record != nil {
			w.termsUnread = record == nil && h.Kind != KindOpen
		}
		w.terms = w.terms.Continue(termOf(h)).Adopt(record)
	}
}

// ReadLineage returns the terms of a volume's log from an epoch on, as far as the bucket has
// evidence of them. It writes nothing, and returns ErrPurged for a purged volume.
//
// If no log object follows that epoch, it takes two requests and does not look for checkpoints.
func ReadLineage(ctx context.Context, b objectstore.Bucket, id uuid.UUID, from uint64) (lineage.Lineage, error) {
	w := &walker{b: steady(b), id: id}
	l, err := w.readLiveLineage(ctx, from, math.MaxUint64)
	if err != nil || l.Last().Epoch <= from {
		return l, err
	}
	if err := w.refresh(ctx); err != nil || w.newest.Epoch <= l.Last().Epoch {
		return l, err
	}
	return w.readLiveLineage(ctx, from, math.MaxUint64)
}

// readLiveLineage is readLineage that does not take the remains of a purged volume for its log.
func (w *walker) readLiveLineage(ctx context.Context, from, through uint64) (lineage.Lineage, error) {
	l, opened, err := w.readLineage(ctx, from, through)
	if err == nil && !opened { // a purge deletes the open objects
		err = w.checkTombstone(ctx)
	}
	return l, err
}

// locateTerm relates p's term to the log in b. If the log has it, that takes one request.
func locateTerm(ctx context.Context, b objectstore.Bucket, id uuid.UUID, p lineage.Point) (lineage.Verdict, error) {
	l, _, err := (&walker{b: steady(b), id: id}).readLineage(ctx, p.Epoch, p.Epoch)
	if p.LSN = 0; err != nil {
		return lineage.Unknown, err
	}
	return l.Locate(p), nil
}

// readLineage reads the terms from one epoch on, and stops at the first that reaches another.
// opened reports whether it found an open object.
func (w *walker) readLineage(ctx context.Context, from, through uint64) (l lineage.Lineage, opened bool, _ error) {
	var closed struct {
		from, to  uint64 // the last run of epochs that fences have closed unopened
		temporary bool
	}
	e, err := w.readEpoch(ctx, max(from, 1))
	for ; err == nil && e.epoch != 0; e, err = w.readLaterEpoch(ctx, e.epoch) {
		if closed.to != e.epoch {
			closed.from, closed.temporary = e.epoch, false
		}
		if e.owner == nil {
			if e.first == nil && e.epoch > max(from, 1) {
				l = l.Append(lineage.Term{Epoch: e.epoch, Generation: l.Last().Generation, Illegible: true})
			} else if e.first != nil {
				closed.to, closed.temporary = format.NextEpoch(e.first), closed.temporary || hidesOpen(e.first)
			}
			continue
		}
		t := termOf(e.owner)
		// A temporary fence may hide a term, unless a restore has opened an epoch after it.
		if !closed.temporary || e.owner.Kind == KindOpen {
			t.Unused = e.epoch - closed.from
		}
		if err := w.recoverKept(ctx, l.Last(), &t); err != nil {
			return nil, false, err
		}
		opened = opened || e.owner.Kind == KindOpen
		if l = l.Append(t).Adopt(recordedBy(e.owner)); e.epoch >= through {
			break
		}
	}
	return l, opened, err
}

// epochRemains is what a bucket shows of one epoch.
type epochRemains struct {
	epoch uint64
	first *Header // its open object, or the fence in that place; nil if unreadable
	owner *Header // any header that its owner wrote, or nil
}

// readEpoch looks for an epoch's owner. A copy lacks the open object while a temporary fence has its
// key, and loses it to a late deletion of that fence.
func (w *walker) readEpoch(ctx context.Context, epoch uint64) (e epochRemains, err error) {
	e.epoch = epoch
	e.first, err = readHeader(ctx, w.b, w.id, Position{Epoch: epoch}, -1)
	h, hidden := e.first, err == nil && hidesOpen(e.first)
	if hidden || unreadable(err) {
		if err := w.refresh(ctx); err != nil { // a checkpoint may be all that is left of the epoch
			return e, err
		}
		if h, err = w.anyHeader(ctx, epoch); unreadable(err) {
			return e, nil
		}
		if h != nil && h.Kind == KindData && w.newest.Epoch == epoch {
			if m, err := readManifest(ctx, w.b, w.id, w.newest); err == nil {
				h.Records = m.Records // recordedBy ignores those of another writer
			} else if !unreadable(err) {
				return e, err
			}
		}
	}
	if h != nil && h.Kind != KindFence {
		e.owner = h
	}
	return e, err
}

// readLaterEpoch is readEpoch for the next epoch that has a log object, or else the newest checkpoint
// that the walker knows. Without one, the result is zero.
func (w *walker) readLaterEpoch(ctx context.Context, after uint64) (e epochRemains, err error) {
	err = certain(func() error {
		epoch, key, err := listLaterEpoch(ctx, w.b, w.id, after)
		if e = (epochRemains{}); epoch == 0 {
			if err == nil && w.newest.Epoch > after {
				e, err = w.readEpoch(ctx, w.newest.Epoch)
			}
			return err
		}
		if e, err = w.readEpoch(ctx, epoch); err == nil && e.first == nil {
			return request.Confirm(ctx, w.b, key)
		}
		return err
	})
	return e, err
}

// recoverKept completes a term that raised the generation and has lost its first objects. The fence
// with which it ended the previous term has the same LSN.
func (w *walker) recoverKept(ctx context.Context, previous lineage.Term, t *lineage.Term) error {
	if t.KeptKnown || previous.Epoch == 0 || t.Generation <= previous.Generation {
		return nil
	}
	fence, err := lastFence(ctx, w.b, w.id, previous.Epoch)
	if fence != nil {
		*t = t.AfterFence(id(fence.Writer), fence.LastLSN)
	}
	return err
}

// checkAncestor returns ErrDiverged unless the log is known to continue the receipt. The walker must
// know the newest checkpoint.
func (w *walker) checkAncestor(ctx context.Context, r Receipt) error {
	l, err := w.readLiveLineage(ctx, r.Position.Epoch, math.MaxUint64)
	if err == nil {
		if err = l.Require(r.Point()); err != nil {
			return fmt.Errorf("%w: %w", ErrDiverged, err)
		}
	}
	return err
}
