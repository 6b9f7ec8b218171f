package gc

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	// walkExtents bounds the extents that one walk of the map gathers.
	walkExtents = 1 << 18
	// walkObjects bounds the objects that one walk of the map gathers.
	walkObjects = 1 << 15
	// headersAhead is how many headers a relocator holds at a time.
	headersAhead = 8
)

// span is a range of a volume's sectors.
type span struct{ start, sectors uint64 }

// locate calls visit for each victim, with disjoint spans that cover its live data. It walks the map
// if that is private and the result is small, which takes no requests. Otherwise it reads the victims' headers.
func (c *Collector) locate(ctx context.Context, victims []candidate, visit func(*candidate, []span) error) error {
	index, extents := c.slots.relocations.index, int64(0)
	for _, o := range victims {
		extents += int64(o.Extents)
	}
	if !c.home.Shared() && extents <= walkExtents && index.TryAcquire(extents) {
		defer index.Release(extents)
		return c.locateInMap(ctx, victims, visit)
	}
	var rest []candidate
	for group := range slices.Chunk(victims, headersAhead) {
		var spans [headersAhead][]span
		reads, readCtx := errgroup.WithContext(ctx)
		for i, o := range group {
			reads.Go(func() (err error) {
				spans[i], err = c.spansInHeader(readCtx, o.position)
				return err
			})
		}
		if err := reads.Wait(); err != nil {
			return err
		}
		for i := range group {
			if spans[i] == nil {
				rest = append(rest, group[i])
			} else if err := visit(&group[i], spans[i]); err != nil {
				return err
			}
		}
	}
	return c.locateInMap(ctx, rest, visit)
}

// spansInHeader returns the sectors for which an object has payload, or nil if only the map can
// tell. The data of an object with an unreadable header may still be in the cache or in its frames.
func (c *Collector) spansInHeader(ctx context.Context, p volumelog.Position) (spans []span, err error) {
	var h *volumelog.Header
	err = c.slots.relocations.headers.Do(ctx, func() (err error) {
		h, err = volumelog.ReadHeader(ctx, c.home.Bucket, c.home.ObjectVolume(p.Epoch), p)
		return err
	})
	if home.IsUnreadable(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	slices.SortFunc(h.Extents, func(a, b volumelog.Extent) int { return cmp.Compare(a.Offset, b.Offset) })
	for _, x := range h.Extents {
		if x.Kind == volumelog.ExtentSame && x.Length > uint64(c.env.MaxObjectBytes) {
			return nil, nil // any number of other extents may lie within it by now
		}
		if x.Kind == volumelog.ExtentZero {
			continue
		}
		s, last := span{x.Offset / work.SectorBytes, x.Length / work.SectorBytes}, len(spans)-1
		if last >= 0 && s.start <= spans[last].start+spans[last].sectors {
			spans[last].sectors = max(spans[last].sectors, s.start+s.sectors-spans[last].start)
		} else {
			spans = append(spans, s)
		}
	}
	return spans, nil
}

// locateInMap is locate with one walk of the map for every walkExtents.
func (c *Collector) locateInMap(ctx context.Context, victims []candidate, visit func(*candidate, []span) error) error {
	for len(victims) > 0 {
		live, n := map[volumelog.Position][]span{}, 0
		for extents := 0; n < len(victims) && extents < walkExtents; n++ {
			extents += victims[n].Extents
			live[victims[n].position] = make([]span, 0, victims[n].Extents)
		}
		_, err := c.home.Walk(ctx, func(x extent.Extent) {
			if spans, ok := live[home.ObjectOf(&x)]; ok {
				live[home.ObjectOf(&x)] = append(spans, span{x.Start, x.Sectors})
			}
		})
		if err != nil {
			return err
		}
		for i := range victims[:n] {
			if err := visit(&victims[i], live[victims[i].position]); err != nil {
				return err
			}
		}
		victims = victims[n:]
	}
	return nil
}

// firstMatches returns, in log order, the first matching objects that the map refers to: all of
// them, or at least limit and fewer than twice as many. bytes is the live data of all matches.
func (c *Collector) firstMatches(ctx context.Context, match func(volumelog.Position) bool, limit int) (first []candidate, bytes int64, err error) {
	live := map[volumelog.Position]home.LiveData{}
	inOrder := func() []volumelog.Position {
		return slices.SortedFunc(maps.Keys(live), func(a, b volumelog.Position) int {
			return cmp.Or(cmp.Compare(a.Epoch, b.Epoch), cmp.Compare(a.Seq, b.Seq))
		})
	}
	var end volumelog.Position // of the first object that was left out
	_, err = c.home.Walk(ctx, func(x extent.Extent) {
		p, payload := home.ObjectOf(&x), int64(home.PayloadOf(&x))
		if !match(p) {
			return
		}
		if bytes += payload; !end.IsZero() && !p.Before(end) {
			return
		}
		if live[p] = (home.LiveData{Bytes: live[p].Bytes + payload, Extents: live[p].Extents + 1}); len(live) == 2*limit {
			end = inOrder()[limit]
			maps.DeleteFunc(live, func(p volumelog.Position, _ home.LiveData) bool { return !p.Before(end) })
		}
	})
	for _, p := range inOrder() {
		first = append(first, candidate{position: p, LiveData: live[p]})
	}
	return first, bytes, err
}
