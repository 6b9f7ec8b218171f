package home

import (
	"context"
	"errors"
	"iter"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// View is the map at one position. One goroutine uses it, and closes it.
type View struct {
	h       *Home
	ctx     context.Context // bounds the fetches of parts
	pages   *homemap.Snapshot
	base    *volumelog.Stack
	overlay Overlay
}

// Close ends the view.
func (v *View) Close() {
	v.pages.Close()
	v.base.Release()
}

// Walk visits all extents in order, and stops at the first error.
func (v *View) Walk(visit func(extent.Extent) error) error {
	if v.base == nil {
		return v.pages.Walk(func(x extent.Extent) error {
			if isHole(&x) {
				return nil
			}
			return visit(x)
		})
	}
	for e, err := range v.base.Entries(v.ctx, v.changes(v.overlay.Since)) {
		if err != nil {
			return v.h.explain(v.ctx, v.base, err)
		}
		x, err := extentOf(e)
		if err == nil {
			err = visit(x)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// EntriesOf yields a map in the form of a checkpoint.
func EntriesOf(v *View) iter.Seq2[volumelog.Entry, error] {
	return entriesSince(volumelog.Position{}, v.Walk)
}

// StoredEntries yields the map of a manifest from a bucket.
func StoredEntries(ctx context.Context, b objectstore.Bucket, m *volumelog.Manifest) iter.Seq2[volumelog.Entry, error] {
	return func(yield func(volumelog.Entry, error) bool) {
		err := volumelog.ReadCheckpoint(ctx, b, m, func(e volumelog.Entry) error {
			if !yield(e, nil) {
				return errStopWalk
			}
			return nil
		})
		if err != nil && !errors.Is(err, errStopWalk) {
			yield(volumelog.Entry{}, err)
		}
	}
}

// changes implements volumelog.SharedMap.Changes.
func (v *View) changes(since volumelog.Position) iter.Seq2[volumelog.Entry, error] {
	if since.IsZero() && v.base != nil {
		since = v.overlay.Since
	}
	return entriesSince(since, v.pages.Walk)
}

// entriesSince yields the extents of a walk that come from the objects from a position on.
func entriesSince(since volumelog.Position, walk func(func(extent.Extent) error) error) iter.Seq2[volumelog.Entry, error] {
	return func(yield func(volumelog.Entry, error) bool) {
		err := walk(func(x extent.Extent) error {
			if isHole(&x) {
				x.Kind, x.LSN = extent.Zero, 0
			}
			if !ObjectOf(&x).Before(since) && !yield(EntryOf(x), nil) {
				return errStopWalk
			}
			return nil
		})
		if err != nil && err != errStopWalk {
			yield(volumelog.Entry{}, err)
		}
	}
}

var errStopWalk = errors.New("walk stopped")
