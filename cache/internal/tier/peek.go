package tier

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// peekReads is how many GETs one Peek runs at a time. All together get a quarter of the bucket's requests.
const peekReads = 4

// Peek reads the payloads of extents of the home map into data, back to back: from the cache, or
// else from the bucket. It changes neither the disk's content nor its order of eviction. It returns
// the extents in parts, with a piece for each, which is not Found if its object is unreadable.
// archived is called for the objects that are archived, concurrently.
func (t *Tier) Peek(ctx context.Context, list []extent.Extent, data []byte, archived func(volumelog.Position)) ([]extent.Extent, []readcache.Piece, error) {
	return t.peek(ctx, list, data, maxFetchFrames, nil, archived)
}

// PeekExactly is Peek that downloads no frame in vain. Where downloads have a price, one frame costs
// more than ten GETs.
func (t *Tier) PeekExactly(ctx context.Context, list []extent.Extent, data []byte, archived func(volumelog.Position)) ([]extent.Extent, []readcache.Piece, error) {
	return t.peek(ctx, list, data, 0, nil, archived)
}

// PeekMapped is Peek or PeekExactly for a relocation. It downloads no part that has been overwritten since
// it was looked up, which is why the cache has dropped it. Its piece is not Found.
func (t *Tier) PeekMapped(ctx context.Context, list []extent.Extent, data []byte, exactly bool, archived func(volumelog.Position)) ([]extent.Extent, []readcache.Piece, error) {
	gap := maxFetchFrames
	if exactly {
		gap = 0
	}
	return t.peek(ctx, list, data, gap, func(x *extent.Extent) bool {
		now, err := t.home.LookupLocal(x.Start, x.Sectors, nil)
		return err == nil && !slices.ContainsFunc(now, func(y extent.Extent) bool { return home.ObjectOf(&y) == home.ObjectOf(x) })
	}, archived)
}

// peek lets a GET span up to gap unwanted frames in a row. obsolete may be nil.
func (t *Tier) peek(ctx context.Context, list []extent.Extent, data []byte, gap int, obsolete func(*extent.Extent) bool, archived func(volumelog.Position)) ([]extent.Extent, []readcache.Piece, error) {
	if err := t.AwaitReadable(ctx); err != nil {
		return nil, nil, err
	}
	var parts []extent.Extent
	for _, x := range list {
		if x.Kind == extent.Same {
			parts = append(parts, x) // its first block is all of its payload
		} else {
			parts = slices.AppendSeq(parts, partsOf(x))
		}
	}
	payloads, pieces := slices.Clone(parts), make([]readcache.Piece, len(parts))
	for i := range payloads {
		x, size := &payloads[i], home.PayloadOf(&parts[i])
		if x.Kind == extent.Same {
			*x = x.Part(x.Start-x.Phase(), uint64(x.Loc.Block))
		}
		pieces[i], data = readcache.Piece{Sector: x.Start, Version: t.versionOf(x), Data: data[:size]}, data[size:]
	}
	t.readLocal(ctx, payloads, pieces, peeking)
	var wants []want
	for i := range pieces {
		if !pieces[i].Found && (obsolete == nil || !obsolete(&parts[i])) {
			wants = append(wants, want{part: parts[i], into: &pieces[i]})
		}
	}
	return parts, pieces, t.peekBucket(ctx, wants, gap, archived)
}

// peekBucket fills the wants, with one GET for all that are close together in an object.
func (t *Tier) peekBucket(ctx context.Context, wants []want, gap int, archived func(volumelog.Position)) error {
	sortByLocation(wants)
	reads, ctx := errgroup.WithContext(fair.WithFlow(ctx, fair.Flow{Volume: t.env.ID}))
	reads.SetLimit(peekReads)
	for len(wants) > 0 {
		n := 1
		for n < len(wants) && home.ObjectOf(&wants[n].part) == home.ObjectOf(&wants[0].part) &&
			framesSpanned(wants[:n+1]) <= maxFetchFrames/2 && framesSpanned(wants[n-1:n+1]) <= gap+2 {
			n++
		}
		run := wants[:n]
		reads.Go(func() error {
			return t.fetcher.peeks.Do(ctx, func() error { return t.peekRun(ctx, run, archived) })
		})
		wants = wants[n:]
	}
	return reads.Wait()
}

func framesSpanned(run []want) int {
	return int(run[len(run)-1].part.Loc.Sector/home.FrameSectors-run[0].part.Loc.Sector/home.FrameSectors) + 1
}

func (t *Tier) peekRun(ctx context.Context, wants []want, archived func(volumelog.Position)) error {
	first, n := home.FrameOf(&wants[0].part), framesSpanned(wants)
	payload, err := t.home.ReadFrames(ctx, first, n, make([]byte, n*volumelog.FrameBytes))
	run := frameRun{first: first, frames: slices.Collect(slices.Chunk(payload, volumelog.FramePayload))}
	if err == nil && len(payload) == 0 { // a late fence may have taken its key
		err = home.ErrShortObject
	}
	if home.IsDamage(err) {
		run, err = t.readThinned(ctx, first, n, err)
	}
	switch {
	case errors.Is(err, objectstore.ErrCorrupt) && n > 1: // save the intact frames
		return errors.Join(t.peekRun(ctx, wants[:len(wants)/2], archived), t.peekRun(ctx, wants[len(wants)/2:], archived))
	case errors.Is(err, objectstore.ErrArchived):
		archived(first.Position())
		return nil
	case home.IsDamage(err):
		return nil
	case err != nil:
		return err
	}
	for _, w := range wants {
		w.into.Found = copy(w.into.Data, payloadIn(run.frameFor(&w.part), &w.part)) > 0
	}
	return nil
}
