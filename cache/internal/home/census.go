package home

import (
	"context"
	"maps"
	"math"
	"slices"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// LiveData is what the map has in one object.
type LiveData = volumelog.ObjectUsage

// Census is the home map's use of objects at one position of the log. It is counted from the pages, and
// from the stored usage of their base: running counters would drift when the map is redone after a crash.
type Census struct {
	At      Meta
	Objects map[volumelog.Position]LiveData
	Window  volumelog.Window // that Objects covers
	Extents int64            // of the whole map
}

// Walk visits every extent of the complete map, and returns the position at which it saw them.
func (h *Home) Walk(ctx context.Context, visit func(extent.Extent)) (Meta, error) {
	snap, at, err := h.View(ctx)
	if err != nil {
		return at, err
	}
	defer snap.Close()
	return at, snap.Walk(func(x extent.Extent) error {
		visit(x)
		return ctx.Err()
	})
}

// Census counts the map's live data.
func (h *Home) Census(ctx context.Context) (Census, error) {
	return h.CensusFrom(ctx, volumelog.Position{}, math.MaxInt)
}

// CensusFrom counts the live data of the objects from a position on. If there are more than limit, it
// ends its window after at least half as many.
func (h *Home) CensusFrom(ctx context.Context, from volumelog.Position, limit int) (c Census, err error) {
	var view *View
	if view, c.At, err = h.View(ctx); err != nil {
		return c, err
	}
	defer view.Close()
	if view.base.Manifest().Summed {
		// If the usage is lost, the entries may still be readable.
		if c.Objects, c.Window, c.Extents, err = view.base.Usage(ctx, view.changes(view.overlay.Since), from, limit); !IsUnreadable(err) {
			return c, err
		}
	}
	c.Objects, c.Window = map[volumelog.Position]LiveData{}, volumelog.Window{From: from}
	err = view.Walk(func(x extent.Extent) error {
		c.Extents++
		p := ObjectOf(&x)
		if !c.Window.Has(p) {
			return ctx.Err()
		}
		o := c.Objects[p]
		c.Objects[p] = LiveData{Bytes: o.Bytes + int64(PayloadOf(&x)), Extents: o.Extents + 1, Newest: max(o.Newest, x.LSN), Compressed: FrameOf(&x).Compressed()}
		if len(c.Objects) > limit {
			c.Window.To = slices.SortedFunc(maps.Keys(c.Objects), volumelog.Position.Compare)[limit-limit/4]
			maps.DeleteFunc(c.Objects, func(p volumelog.Position, _ LiveData) bool { return !c.Window.Has(p) })
		}
		return ctx.Err()
	})
	return c, err
}
