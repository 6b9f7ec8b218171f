package pool

import (
	"sync"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
)

// volumeHits remembers which blocks of a volume hosts have read from the pool, so that the data keeps
// its rank when it moves to the cache's disk. It is not saved.
type volumeHits struct {
	mu        sync.Mutex // guards what follows; taken after Index.mu
	lines     map[uint32]lineHits
	hot, warm int // of lines
}

type lineHits struct {
	blocks uint16
	rank   rank
}

// setHitsLocked needs h.mu.
func (ix *Index) setHitsLocked(h *volumeHits, line uint32, to lineHits) {
	wasHot, wasWarm := h.lines[line].rank.counts()
	if isHot, isWarm := to.rank.counts(); isHot != wasHot || isWarm != wasWarm {
		h.hot, h.warm = h.hot+isHot-wasHot, h.warm+isWarm-wasWarm
		ix.hotLines.Add(int64(isHot - wasHot))
		ix.warmLines.Add(int64(isWarm - wasWarm))
	}
	before := len(h.lines)
	switch {
	case to == lineHits{}:
		delete(h.lines, line)
	case h.lines == nil:
		h.lines = map[uint32]lineHits{line: to}
	default:
		h.lines[line] = to
	}
	ix.readLines.Add(int64(len(h.lines) - before))
}

// lineOf returns the line of a part, and a bit for each block that begins in the part. Small
// sequential reads therefore count each block once.
func lineOf(part *extent.Extent) (line uint32, blocks uint16) {
	below := func(sector uint64) uint16 { return 1<<((sector+blockSectors-1)/blockSectors) - 1 }
	from := part.Start % lineSectors
	return uint32(part.Start / lineSectors), below(from+part.Sectors) &^ below(from)
}

// withHits calls f with the locked hits of a volume, unless the index has none of its data.
func (ix *Index) withHits(id uuid.UUID, f func(*volumeHits)) {
	ix.mu.RLock()
	defer ix.mu.RUnlock()
	if v := ix.volumes[id]; v != nil {
		v.hits.mu.Lock()
		defer v.hits.mu.Unlock()
		f(&v.hits)
	}
}

// CountHit records that a host has read a part of one line. The part is an extent of the index.
func (ix *Index) CountHit(id uuid.UUID, part extent.Extent) {
	line, blocks := lineOf(&part)
	ix.withHits(id, func(h *volumeHits) {
		was, known := h.lines[line]
		if !known && ix.readLines.Load() >= ix.maxReadLines() {
			return
		}
		now := lineHits{was.blocks | blocks, was.rank}
		if was.blocks&blocks != 0 {
			now.rank = hot
		}
		if now != was && ix.segments[part.Loc.Ref] != nil { // it may have been retired during the read
			ix.setHitsLocked(h, line, now)
		}
	})
}

// TakeHits returns a bit for each block of a part that hosts have read, and whether its line is hot.
// The index forgets both, because the part is moving to the disk.
func (ix *Index) TakeHits(id uuid.UUID, part extent.Extent) (read uint16, isHot bool) {
	line, blocks := lineOf(&part)
	var was lineHits
	ix.withHits(id, func(h *volumeHits) {
		was = h.lines[line]
		ix.setHitsLocked(h, line, lineHits{blocks: was.blocks &^ blocks})
	})
	return was.blocks & blocks, was.rank != cold
}

// HotLines returns the hot and warm lines of a volume, in any order.
func (ix *Index) HotLines(id uuid.UUID) (lines []uint32) {
	ix.withHits(id, func(h *volumeHits) {
		if h.hot == 0 {
			return
		}
		lines = make([]uint32, 0, h.hot)
		for line, x := range h.lines {
			if x.rank != cold {
				lines = append(lines, line)
			}
		}
	})
	return lines
}

// HotBytes returns the space that the lines of HotLines would take on the disk.
func (ix *Index) HotBytes(id uuid.UUID) (n int64) {
	ix.withHits(id, func(h *volumeHits) { n = int64(h.hot) * lineSectors * extent.SectorSize })
	return n
}

// AllHotBytes returns the sum of HotBytes over all volumes.
func (ix *Index) AllHotBytes() int64 { return ix.hotLines.Load() * lineSectors * extent.SectorSize }

// IsHot reports whether the line that contains a sector is hot or warm.
func (ix *Index) IsHot(id uuid.UUID, sector uint64) (isHot bool) {
	ix.withHits(id, func(h *volumeHits) { isHot = h.lines[uint32(sector/lineSectors)].rank != cold })
	return isHot
}

// maxReadLines limits the hits to a quarter of the index's memory.
func (ix *Index) maxReadLines() int64 { return ix.opt.MemoryBytes / 4 / memoryPerHit }

// TrimHits makes room for new hits if they are near their limit. It forgets the lines that are not hot.
// If hot lines take over half of the room, it returns the volume with the most, which should move some.
func (ix *Index) TrimHits() (crowded uuid.UUID, ok bool) {
	ix.mu.RLock()
	defer ix.mu.RUnlock()
	forget, ok := ix.readLines.Load() > ix.maxReadLines()/8*7, ix.hotLines.Load() > ix.maxReadLines()/2
	if !forget && !ok {
		return uuid.Nil, false
	}
	most := 0
	for id, v := range ix.volumes {
		h := &v.hits
		h.mu.Lock()
		if forget && len(h.lines) > h.hot {
			kept := make(map[uint32]lineHits, h.hot) // a map never shrinks
			for line, x := range h.lines {
				if x.rank != cold {
					kept[line] = x
				}
			}
			ix.readLines.Add(int64(len(kept) - len(h.lines)))
			h.lines = kept
		}
		if h.hot > most {
			crowded, most = id, h.hot
		}
		h.mu.Unlock()
	}
	return crowded, ok
}

// expireHits forgets those of the lines that have no data in the pool.
func (ix *Index) expireHits(id uuid.UUID, runs []lineRun) {
	var buf [lineSectors]extent.Extent
	for _, run := range runs {
		ix.withHits(id, func(h *volumeHits) {
			for line := run.first; line < run.end && len(h.lines) > 0; line++ {
				if _, read := h.lines[line]; read && len(ix.volumes[id].extents.Lookup(uint64(line)*lineSectors, lineSectors, buf[:0])) == 0 {
					ix.setHitsLocked(h, line, lineHits{})
				}
			}
		})
	}
}
