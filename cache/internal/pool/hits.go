package pool

import (
	"maps"
	"slices"
	"sync"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
)

// volumeHits remembers which blocks of a volume hosts have read from the pool, so that the data keeps
// its rank when it moves to the cache's disk. It is not saved.
type volumeHits struct {
	mu        sync.Mutex // guards what follows and the regions' hits; taken after Index.mu
	lines     int        // with an entry in their region
	hot, warm int        // of lines
}

type lineHits struct {
	blocks uint16
	rank   rank
}

// hitsOf needs v.hits.mu.
func (v *volume) hitsOf(line uint32) (x lineHits, known bool) {
	if r := v.regionFrom(line); r != nil {
		x, known = r.hits[line]
	}
	return x, known
}

// setHitsLocked needs v.hits.mu. It ignores a line whose region never had data.
func (ix *Index) setHitsLocked(v *volume, line uint32, to lineHits) {
	i, found := v.regionIndex(line)
	if !found {
		return
	}
	h, r := &v.hits, v.regions[i]
	wasHot, wasWarm := r.hits[line].rank.counts()
	if isHot, isWarm := to.rank.counts(); isHot != wasHot || isWarm != wasWarm {
		r.hot, h.hot, h.warm = r.hot+isHot-wasHot, h.hot+isHot-wasHot, h.warm+isWarm-wasWarm
		ix.hotLines.Add(int64(isHot - wasHot))
		ix.warmLines.Add(int64(isWarm - wasWarm))
	}
	before := len(r.hits)
	switch {
	case to == lineHits{}:
		delete(r.hits, line)
	case r.hits == nil:
		r.hits = map[uint32]lineHits{line: to}
	default:
		r.hits[line] = to
	}
	ix.countLines(v, len(r.hits)-before)
}

func (ix *Index) countLines(v *volume, added int) {
	v.hits.lines += added
	ix.readLines.Add(int64(added))
}

// lineOf returns the line of a part, and a bit for each block that begins in the part. Small
// sequential reads therefore count each block once.
func lineOf(part *extent.Extent) (line uint32, blocks uint16) {
	below := func(sector uint64) uint16 { return 1<<((sector+blockSectors-1)/blockSectors) - 1 }
	from := part.Start % lineSectors
	return uint32(part.Start / lineSectors), below(from+part.Sectors) &^ below(from)
}

// withHits calls f with a volume whose hits are locked, unless the index has none of its data.
func (ix *Index) withHits(id uuid.UUID, f func(*volume)) {
	ix.mu.RLock()
	defer ix.mu.RUnlock()
	if v := ix.volumes[id]; v != nil {
		v.hits.mu.Lock()
		defer v.hits.mu.Unlock()
		f(v)
	}
}

// CountHit records that a host has read a part of one line. The part is an extent of the index.
func (ix *Index) CountHit(id uuid.UUID, part extent.Extent) {
	line, blocks := lineOf(&part)
	ix.withHits(id, func(v *volume) {
		was, known := v.hitsOf(line)
		if !known && ix.readLines.Load() >= ix.maxReadLines() {
			return
		}
		now := lineHits{was.blocks | blocks, was.rank}
		if was.blocks&blocks != 0 {
			now.rank = hot
		}
		if now != was && ix.segments[part.Loc.Ref] != nil { // it may have been retired during the read
			ix.setHitsLocked(v, line, now)
		}
	})
}

// CountRead is CountHit for what the pool has of n sectors that a host has read elsewhere.
func (ix *Index) CountRead(id uuid.UUID, start, n uint64) {
	var room [lineSectors / blockSectors]extent.Extent
	for end := start + n; start < end; start += lineSectors - start%lineSectors {
		for _, part := range ix.Lookup(id, start, min(end-start, lineSectors-start%lineSectors), room[:0]) {
			ix.CountHit(id, part)
		}
	}
}

// TakeHits returns a bit for each block of a part that hosts have read, and whether its line is hot.
// The index forgets both, because the part is moving to the disk.
func (ix *Index) TakeHits(id uuid.UUID, part extent.Extent) (read uint16, isHot bool) {
	line, blocks := lineOf(&part)
	var was lineHits
	ix.withHits(id, func(v *volume) {
		was, _ = v.hitsOf(line)
		ix.setHitsLocked(v, line, lineHits{blocks: was.blocks &^ blocks})
	})
	return was.blocks & blocks, was.rank != cold
}

// HotLines appends a volume's hot and warm lines to page, in any order. It takes whole regions, from the
// one that contains a line on, while the page stays within limit. If more are left, it returns their first line.
func (ix *Index) HotLines(id uuid.UUID, from uint32, page []uint32, limit int) (_ []uint32, next uint32, more bool) {
	ix.eachRegion(id, from, func(v *volume, r *region) bool {
		if r.hot == 0 {
			return v.hits.hot > 0
		}
		if more = len(page)+r.hot > limit; more {
			next = r.first
			return false
		}
		for line, x := range r.hits {
			if x.rank != cold {
				page = append(page, line)
			}
		}
		return true
	})
	return page, next, more
}

// HotBytes returns the space that the lines of HotLines would take on the disk.
func (ix *Index) HotBytes(id uuid.UUID) (n int64) {
	ix.withHits(id, func(v *volume) { n = int64(v.hits.hot) * lineSectors * extent.SectorSize })
	return n
}

// AllHotBytes returns the sum of HotBytes over all volumes.
func (ix *Index) AllHotBytes() int64 { return ix.hotLines.Load() * lineSectors * extent.SectorSize }

// IsHot reports whether the line that contains a sector is hot or warm.
func (ix *Index) IsHot(id uuid.UUID, sector uint64) (isHot bool) {
	ix.withHits(id, func(v *volume) {
		x, _ := v.hitsOf(uint32(sector / lineSectors))
		isHot = x.rank != cold
	})
	return isHot
}

// maxReadLines limits the hits to a quarter of the index's memory.
func (ix *Index) maxReadLines() int64 { return ix.opt.MemoryBytes / 4 / memoryPerHit }

// TrimHits makes room for new hits if they are near their limit. It forgets the lines that are not hot.
// If hot lines take over half of the room, it returns the volume with the most, which should move some.
func (ix *Index) TrimHits() (crowded uuid.UUID, ok bool) {
	forget, ok := ix.readLines.Load() > ix.maxReadLines()/8*7, ix.hotLines.Load() > ix.maxReadLines()/2
	if !forget && !ok {
		return uuid.Nil, false
	}
	ix.mu.RLock()
	volumes := slices.Collect(maps.Keys(ix.volumes))
	ix.mu.RUnlock()
	var most int64
	for _, id := range volumes {
		if forget {
			ix.eachRegion(id, 0, ix.forgetColdLocked)
		}
		if hot := ix.HotBytes(id); hot > most {
			crowded, most = id, hot
		}
	}
	return crowded, ok
}

// forgetColdLocked reports whether other regions have entries that are not hot.
func (ix *Index) forgetColdLocked(v *volume, r *region) bool {
	if len(r.hits) > r.hot {
		kept := make(map[uint32]lineHits, r.hot) // a map never shrinks
		for line, x := range r.hits {
			if x.rank != cold {
				kept[line] = x
			}
		}
		ix.countLines(v, len(kept)-len(r.hits))
		r.hits = kept
	}
	return v.hits.lines > v.hits.hot
}

// expireHits forgets those of the lines that have no data in the pool.
func (ix *Index) expireHits(id uuid.UUID, runs []lineRun) {
	var buf [lineSectors]extent.Extent
	for _, run := range runs {
		ix.withHits(id, func(v *volume) {
			for line := run.first; line < run.end && v.hits.lines > 0; line++ {
				if _, read := v.hitsOf(line); read && len(v.extents.Lookup(uint64(line)*lineSectors, lineSectors, buf[:0])) == 0 {
					ix.setHitsLocked(v, line, lineHits{})
				}
			}
		})
	}
}
