package tier

import (
	"cmp"
	"slices"

	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// The fetches of large reads are held in front of the queues until they fit into the depth, so small
// misses pass them. Volumes take turns, and each sends its oldest fetch first.

// maxOvertaking small misses may exceed the limits while large reads exhaust them.
const maxOvertaking = 4

// heldVolume is a volume's state among the held fetches. Fetcher.mu guards it.
type heldVolume struct {
	turn        uint64 // the number of its last fetch that was released
	interrupted work.Retries[volumelog.Location]
}

// isLarge reports whether a fetch belongs to a large read, or to the read-ahead of any reader.
func (g *fetch) isLarge() bool { return g.largeRead || g.wanted-g.guessed > fair.SmallReadBytes }

// isLargeRead reports whether a read asks for more than a small GET carries.
func isLargeRead(wants []want) bool {
	bytes := 0
	for i := range wants {
		if !wants[i].guess {
			bytes += home.PayloadOf(&wants[i].part)
		}
	}
	return bytes > fair.SmallReadBytes
}

// scheduleLocked starts, queues or holds a fetch that is new or promoted.
func (f *Fetcher) scheduleLocked(t *Tier, g *fetch) {
	switch {
	case g.pri != demand:
		f.enqueueLocked(t, g)
	case g.isLarge():
		g.holder, g.queued = t, cmp.Or(t.held.interrupted.Take(g.run.first), g.queued)
		f.held = append(f.held, g)
		if len(f.held) == 1 {
			f.releaseLocked()
		}
	case f.mayOvertakeLocked(g):
		f.startLocked(g)
	default:
		f.enqueueLocked(t, g)
	}
}

// mayOvertakeLocked lets a small miss pass large reads that were sent before the depth was known.
func (f *Fetcher) mayOvertakeLocked(g *fetch) bool {
	crowded := f.released >= int64(f.requests)*depthUnit/2
	return crowded && g.isSmall() && !g.isLarge() && f.extra < min(maxOvertaking, f.mostExtra)
}

// releaseLocked passes held fetches on to the queues while they fit. Call it after one has ended.
func (f *Fetcher) releaseLocked() {
	f.held = slices.DeleteFunc(f.held, func(g *fetch) bool { return g.state != fetchQueued })
	for len(f.held) > 0 {
		g := slices.MinFunc(f.held, func(a, b *fetch) int {
			return cmp.Or(cmp.Compare(a.holder.held.turn, b.holder.held.turn), a.queued.Compare(b.queued))
		})
		if f.released+g.weight() > f.depth.limit {
			return
		}
		f.held = slices.DeleteFunc(f.held, func(other *fetch) bool { return other == g })
		f.releases++
		g.holder.held.turn, g.released = f.releases, true
		f.released += g.weight()
		f.enqueueLocked(g.holder, g)
	}
}

// leaveDepthLocked ends a fetch's claim to the depth. It may be called again.
func (f *Fetcher) leaveDepthLocked(g *fetch) {
	if g.released {
		g.released = false
		f.released -= g.weight()
	}
}

// demandWaitsLocked reports whether any command's fetch is queued or held.
func (f *Fetcher) demandWaitsLocked() bool { return f.waiting[0] > 0 || len(f.held) > 0 }
