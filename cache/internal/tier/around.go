package tier

import (
	"math/bits"
	"slices"
	"time"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	// aroundBytes is the usual size of the aligned region that is fetched around a miss. File systems keep
	// the files of a directory close together, but programs read them in any order.
	aroundBytes = 1 << 20
	// A slow link or little credit reduces the region. Only a miss below minAround may enlarge it.
	minAround, maxAround = aroundBytes / 4, aroundBytes * 2
	// maxScatteredFrames limits the frames of a region that hold little of its data. Each needs a GET.
	maxScatteredFrames = 8
)

// around returns guesses to fetch together with the missing parts of a read, and pays for them.
func (t *Tier) around(missing []want) (guesses []want) {
	first, last := &missing[0].part, &missing[len(missing)-1].part
	if !t.node.disk.Up() || t.node.diskRefused.Load() || t.Isolated() || !t.Readable() {
		return nil
	}
	budget := t.budgetAt(int64(first.Start) * work.SectorBytes)
	if budget.bytes < minAround {
		return nil
	}
	missed := int64(last.End()-first.Start) * work.SectorBytes
	size := min(budget.bytes, t.fetcher.aroundLimit(missed, budget.concurrent))
	if size < minAround {
		return nil
	}
	if missed >= minAround {
		size = min(size, aroundBytes)
	}
	const line = readcache.LineSectors
	region := uint64(1) << (bits.Len64(uint64(size)) - 1) / work.SectorBytes
	roundUp := func(sector, unit uint64) uint64 {
		return min((sector+unit-1)/unit*unit, uint64(t.env.Size.Load())/work.SectorBytes)
	}
	from, to := first.Start/line*line, roundUp(last.End(), line)
	before, _ := t.lookupClean(from/region*region, from%region, t.home.LookupLocal) // after an error, it guesses less
	after, _ := t.lookupClean(to, roundUp(to, region)-to, t.home.LookupLocal)
	list := slices.Concat(before, after)
	if budget.displaces && t.isPatchy(list) {
		return nil
	}
	parts, frames := t.worthFetching(list)
	t.spend(int64(frames) * volumelog.FramePayload)
	for _, x := range parts {
		guesses = append(guesses, want{part: x, guess: true})
	}
	return guesses
}

// isPatchy reports whether over a quarter of a region is cached, in more than one place. Its gaps are then
// what the cache has evicted, and are no likelier to be read than what a guess would evict in turn.
func (t *Tier) isPatchy(region []extent.Extent) bool {
	var all, cached, end uint64
	places := 0
	for x := range partsOf(region...) {
		all += x.Sectors
		if !t.isIndexed(x) {
			continue
		}
		if places == 0 || x.Start != end {
			places++
		}
		cached, end = cached+x.Sectors, x.End()
	}
	return places > 1 && cached > all/4
}

// worthFetching returns the parts of list that are neither cached nor being fetched, and counts their
// frames. Where overwrites have scattered the data, it returns only those of the well-filled frames.
func (t *Tier) worthFetching(list []extent.Extent) (parts []extent.Extent, frames int) {
	payload := map[volumelog.Location]int{}
	for x := range partsOf(list...) {
		if frame := home.FrameOf(&x); x.Kind == extent.Data && !t.isIndexed(x) && !t.isWithAncestor(x) && !t.fetcher.has(t, frame) {
			parts = append(parts, x)
			payload[frame] += home.PayloadOf(&x)
		}
	}
	const wellFilled = volumelog.FramePayload / 2
	for _, bytes := range payload {
		if bytes >= wellFilled {
			frames++
		}
	}
	if len(payload)-frames <= maxScatteredFrames {
		return parts, len(payload)
	}
	return slices.DeleteFunc(parts, func(x extent.Extent) bool { return payload[home.FrameOf(&x)] < wellFilled }), frames
}

// isWithAncestor reports whether fromAncestors will probably find a part. It does no I/O.
func (t *Tier) isWithAncestor(x extent.Extent) bool {
	return t.image().holds(&x) && slices.ContainsFunc(*t.images.Load(), func(s sharedImage) bool {
		ancestor := t.host.Relative(s.volume)
		return s.holds(&x) && ancestor != nil && ancestor.isIndexed(x)
	})
}

// aroundLimit returns the largest region that would delay no read much.
func (f *Fetcher) aroundLimit(missed int64, concurrent bool) int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.demandWaitsLocked() || f.buffers[0] >= f.memory/6 || f.failures > 0 {
		return 0
	}
	return f.timing.link.region(time.Now(), missed, concurrent)
}

// guessBuffer returns by how much guesses have enlarged the buffer of a demand fetch. That has an
// allowance of its own, so that other misses need not wait for it.
func (g *fetch) guessBuffer() int64 {
	if g.pri != demand || g.guessed == 0 {
		return 0
	}
	return wireBytes(g.n) - wireBytes(max(g.n-g.guessed/volumelog.FramePayload, 1))
}
