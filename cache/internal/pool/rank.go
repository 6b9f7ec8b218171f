package pool

import (
	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
)

// rank says whether a line outlasts the eviction of its segment. All ranks but cold count as hot.
type rank uint8

const (
	cold   rank = iota
	hot         // a block was read twice, or the owner's working set names the line
	warm        // a replica keeps it for a takeover
	fading      // warm, and not named since the last Sweep
)

// counts returns what a line adds to the numbers of hot and of warm lines.
func (r rank) counts() (hotLines, warmLines int) {
	switch r {
	case cold:
		return 0, 0
	case hot:
		return 1, 0
	}
	return 1, 1
}

// Mark makes a line hot on an owner, or else warm, if the pool has any of its data. It returns false if
// there is no room to remember that.
func (ix *Index) Mark(id uuid.UUID, line uint32, owned bool) (ok bool) {
	ok = true
	ix.awaitRange(id, uint64(line)*lineSectors, lineSectors)
	ix.withHits(id, func(v *volume) {
		var buf [lineSectors / blockSectors]extent.Extent
		if len(v.extents.Lookup(uint64(line)*lineSectors, lineSectors, buf[:0])) == 0 {
			return
		}
		x, known := v.hitsOf(line)
		if ok = known || ix.readLines.Load() < ix.maxReadLines(); !ok {
			return
		}
		if x.rank = warm; owned {
			x.rank = hot
		}
		ix.setHitsLocked(v, line, x)
	})
	return ok
}

// Promote makes a volume's warm lines hot.
func (ix *Index) Promote(id uuid.UUID) { ix.rerank(id, [...]rank{hot: hot, warm: hot, fading: hot}) }

// Demote makes a volume's hot lines warm.
func (ix *Index) Demote(id uuid.UUID) {
	ix.rerank(id, [...]rank{hot: warm, warm: warm, fading: fading})
}

// Sweep makes the warm lines cold that have not been marked since the last Sweep.
func (ix *Index) Sweep(id uuid.UUID) { ix.rerank(id, [...]rank{hot: hot, warm: fading, fading: cold}) }

func (ix *Index) rerank(id uuid.UUID, next [fading + 1]rank) {
	ix.eachRegion(id, 0, func(v *volume, r *region) bool {
		for line, x := range r.hits {
			if next[x.rank] != x.rank {
				ix.setHitsLocked(v, line, lineHits{x.blocks, next[x.rank]})
			}
		}
		return v.hits.hot > 0
	})
}

// AllWarmBytes returns the part of AllHotBytes that is warm.
func (ix *Index) AllWarmBytes() int64 { return ix.warmLines.Load() * lineSectors * extent.SectorSize }
