package readcache

import (
	"cmp"
	"math"
)

// shares describes how the volumes divide the lines that are not hot.
type shares struct {
	holders int64  // volumes with lines on probation
	squares int64  // sum of the squares of their counts
	guessed uint64 // index.evicted when the last speculative line arrived
}

// moved counts a line of v that changes its list.
func (s *shares) moved(v *DiskVolume, from, to uint8) {
	was := v.probation
	if from == listProbation {
		v.probation--
	} else if to == listProbation {
		v.probation++
	}
	s.squares += v.probation*v.probation - was*was
	s.holders += min(v.probation, 1) - min(was, 1)
}

// largeShare returns the number of lines on probation from which a volume loses them. It is a little
// below the mean, weighted by lines, so the largest holder always reaches it, and equal holders all do.
func (x *index) largeShare() int64 {
	return x.shares.squares / int64(max(x.lists[listProbation].n, 1)) * 7 / 8
}

// ColdShare returns an equal part of the space that hot, warm and pinned lines leave, for this volume
// and each other that uses it.
func (v *DiskVolume) ColdShare() int64 {
	d, x := v.d, &v.d.index
	d.mu.Lock()
	defer d.mu.Unlock()
	cold := int64(d.limitLocked()) - int64(x.lists[listProtected].n+x.lists[listWarm].n) - d.pinned
	return max(cold, 0) * lineBytes / max(x.shares.holders+1-min(v.probation, 1), 1)
}

func (x *index) unpinned() uint32 { return x.slots - x.lists[listPinned].n }

// newcomer is the line for which a slot is needed. It is zero if the disk shrinks.
type newcomer struct {
	v      *DiskVolume
	source Source
}

func (n newcomer) sparesHot() bool { return n.source == Warmed && n.v.pinned == 0 }

// bulkShare returns how many lines the newcomer's volume holds, if it reads in bulk and has over an eighth
// of the disk. It then takes none from a smaller volume, even if a repeated scan has made its own hot.
func (x *index) bulkShare(n newcomer) int64 {
	if n.source != Speculated || n.v.pinned > 0 || n.v.lines() <= int64(x.unpinned()/8) {
		return 0
	}
	return n.v.lines()
}

func (v *DiskVolume) lines() int64 { return v.hot + v.probation }

// candidate returns the oldest slot of the list that has to give one up.
func (x *index) candidate(n newcomer) uint32 {
	speculative, probation := x.lists[listSpeculative], x.lists[listProbation]
	hot := cmp.Or(x.lists[listWarm].oldest, x.lists[listProtected].oldest)
	cold, large := speculative.n+probation.n, x.largeShare()
	stale := speculative.n > 0 && x.evicted-x.shares.guessed > uint64(cold)
	paysItself := x.bulkShare(n)*7/8 > large && n.v.probation < large
	switch {
	case stale, speculative.n > max(x.unpinned()/SpeculativeShare, cold/8):
		return speculative.oldest
	case paysItself, cold <= x.unpinned()/10:
		return cmp.Or(hot, probation.oldest, speculative.oldest)
	}
	return cmp.Or(probation.oldest, speculative.oldest)
}

// SpeculativeShare divides a Disk's unpinned space into the part that Speculated lines can always use.
const SpeculativeShare = 16

// isSpared reports whether a line stays because other volumes hold more than its own.
func (x *index) isSpared(e *entry, n newcomer) bool {
	v := x.volumes[e.volume]
	smaller := v.lines() < x.bulkShare(n)
	if e.list != listProbation {
		return v.lines() < x.bulkShare(n)*2/3 && n.v.hot > 0 // volumes of similar size compete by their reuse
	}
	return v.probation < x.largeShare() || smaller && n.v.probation >= x.largeShare()
}

// maxSecondChances bounds the time for which one eviction holds the lock.
const maxSecondChances = 4096

// noVictimYet asks the caller of victim to release the lock and call again. A volume that was just pinned
// may have any number of lines to set aside.
const noVictimYet = math.MaxUint32

// victim returns the slot to evict. It returns 0 if a pack has become free instead, or if all slots are
// pinned, or hot and to be spared.
func (x *index) victim(n newcomer) uint32 {
	for chances, pinned := 0, 0; x.lists[listFree].n == 0; {
		s := x.candidate(n)
		switch e := &x.entries[s]; {
		case s == 0, e.list == listProtected && n.sparesHot():
			return 0
		case e.volume != packVolume && x.volumes[e.volume].pinned > 0:
			x.move(s, listPinned)
			pinned++
			if pinned == scanStep {
				return noVictimYet
			}
			continue
		case e.list == listWarm, e.list == listSpeculative, chances >= maxSecondChances:
			return s
		case e.volume == packVolume:
			x.move(s, listProtected)
			x.agePack(e.line)
		case x.isSpared(e, n):
			x.move(s, e.list)
		case e.reuse > 0:
			e.reuse--
			x.move(s, listProtected)
		default:
			return s
		}
		chances++
	}
	return 0
}

// evict frees a victim.
func (x *index) evict(s uint32) {
	x.evicted++
	if e := &x.entries[s]; e.list == listProbation && e.read != 0 {
		// Two lines can share a ghost slot. If they are read alternately and always overwrite it, neither
		// is recognized on its next read, and neither can displace a warm line. So while there are warm
		// lines, overwrite an occupied slot only half of the time.
		if at, fingerprint := x.hash(e.volume, e.line); x.lists[listWarm].n == 0 || x.ghosts[at] == 0 || mix(x.evicted)%2 == 0 {
			x.ghosts[at] = fingerprint
		}
	}
	x.clearSlot(s)
}
