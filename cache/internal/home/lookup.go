package home

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Lookup appends the map's extents in a range to out. If the node lacks that part of the map, it makes
// one attempt to fetch it. Results for initiators need TryLookup and LookupWithin.
func (h *Home) Lookup(start, sectors uint64, out []extent.Extent) ([]extent.Extent, error) {
	out, err := h.LookupLocal(start, sectors, out)
	if err != volumelog.ErrNotLocal {
		return out, err
	}
	if err := h.Gate.Closed(); err != nil {
		return out, err
	}
	ctx, cancel := context.WithTimeout(h.env.Ctx, h.env.CommandWait)
	defer cancel()
	return h.fetchingLookup(ctx, start, sectors, out)
}

// LookupLocal is Lookup that makes no request, and fails with volumelog.ErrNotLocal instead.
func (h *Home) LookupLocal(start, sectors uint64, out []extent.Extent) ([]extent.Extent, error) {
	out, _, err := h.lookup(h.env.Ctx, start, sectors, false, out)
	return out, err
}

// LookupWithin is Lookup for a command. It waits for the bucket, and for a map that lags behind collection.
func (h *Home) LookupWithin(t *work.Timeout, start, sectors uint64, out []extent.Extent) ([]extent.Extent, error) {
	out, err := h.LookupLocal(start, sectors, out)
	if err != volumelog.ErrNotLocal {
		return out, err
	}
	for retry := backoff.New(work.RetryFirst, work.RetryMax); ; {
		out, err = h.fetchingLookup(t.Context(), start, sectors, out)
		switch {
		case err == nil, errors.Is(err, work.ErrUnreadable), errors.Is(err, homemap.ErrDamaged):
			return out, err
		case h.env.Serving() != nil:
			return out, h.env.Serving()
		case retry.Wait(t.Context()) == nil:
		case t.Parent.Err() != nil:
			return out, t.Parent.Err()
		default:
			return out, fmt.Errorf("cannot fetch part of the volume's map (%v): %w", err, work.ErrBusy)
		}
	}
}

// HasMoved reports whether a lookup might no longer return x. It makes no request.
func (h *Home) HasMoved(x *extent.Extent) bool {
	now, _, err := h.lookup(h.env.Ctx, x.Start, x.Sectors, false, nil)
	return err != nil || len(now) != 1 || now[0] != *x
}

// fetchingLookup is a lookup that fetches parts, and moves to a newer base if they are gone.
func (h *Home) fetchingLookup(ctx context.Context, start, sectors uint64, out []extent.Extent) ([]extent.Extent, error) {
	for {
		found, base, err := h.lookup(ctx, start, sectors, true, out)
		if err = h.explain(ctx, base, err); err != errRebased {
			return found, err
		}
	}
}

// lookup also returns the base that it read. It reads the pages first: they are pruned only after the
// base has their changes.
func (h *Home) lookup(ctx context.Context, start, sectors uint64, fetch bool, out []extent.Extent) (_ []extent.Extent, base *volumelog.Stack, err error) {
	first := len(out)
	if out, err = h.Map.Lookup(start, sectors, out); err != nil {
		return out, nil, err
	}
	if base = h.retainBase(); base == nil {
		if h.released.Load() {
			return out[:first], nil, homemap.ErrClosed
		}
		return out[:first+len(withoutHoles(out[first:]))], nil, nil
	}
	defer base.Release()
	pages, done := len(out), start // the result is built behind the extents of the pages
	fill := func(to uint64) {
		if done < to && err == nil {
			err = base.Lookup(ctx, done*sectorBytes, to*sectorBytes, fetch, func(e volumelog.Entry) error {
				x, err := extentOf(e)
				out = extent.Append(out, pages, x)
				return err
			})
		}
	}
	for _, x := range out[first:pages] {
		if fill(x.Start); !isHole(&x) {
			out = extent.Append(out, pages, x)
		}
		done = x.End()
	}
	if fill(start + sectors); err != nil {
		return out[:first], base, err
	}
	return append(out[:first], out[pages:]...), base, nil
}

func withoutHoles(list []extent.Extent) []extent.Extent {
	return slices.DeleteFunc(list, func(x extent.Extent) bool { return isHole(&x) })
}

// retainBase returns the base, which may be nil, with a reference for the caller.
func (h *Home) retainBase() *volumelog.Stack {
	for {
		if base := h.base.Load(); base.Retain() {
			return base
		}
	}
}

var (
	// ErrMapLost means that neither the node nor the bucket has a part of the map.
	ErrMapLost = fmt.Errorf("%w: part of the volume's map is missing or corrupt in the bucket", work.ErrUnreadable)

	errRebased = fmt.Errorf("the volume's map has moved to newer layers: %w", work.ErrBusy)
	errBehind  = fmt.Errorf("%w: %w", volumelog.ErrMapCollected, work.ErrBusy)
)

// explain passes on the error of a read of base, unless a part was unreadable. Collection may have
// deleted that, so it looks for a newer base, and returns errRebased, errBehind or else ErrMapLost.
func (h *Home) explain(ctx context.Context, base *volumelog.Stack, cause error) error {
	if base == nil || !IsUnreadable(cause) {
		return cause
	}
	next, ahead, err := h.newerBase(ctx)
	if next != nil {
		defer next.Release()
		err = h.rebase(next)
		h.tend()
	}
	switch {
	case h.base.Load() != base:
		return errRebased
	case ahead:
		return errBehind
	case err != nil && !IsUnreadable(err):
		return err
	case errors.Is(cause, objectstore.ErrArchived):
		return fmt.Errorf("%w: part of the volume's map: %w", work.ErrUnreadable, cause)
	}
	err = fmt.Errorf("%w (%v): put an intact copy of the object back, or roll the volume back to a snapshot", ErrMapLost, cause)
	if h.reportedLost.Swap(base) != base {
		h.env.Event("error", "unreadable", err.Error())
	}
	return err
}
