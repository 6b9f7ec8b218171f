package cache

import (
	"cmp"
	"slices"
	"sync"

	"github.com/isergate/isergate/cache/journal"
)

// segments knows, for one volume, which journal segments hold records of it and up to
// which LSN. Safe for concurrent use.
type segments struct {
	mu   sync.Mutex
	list []segmentMark // ascending

	entered func() // called when a record may be the first in its segment; must not block
}

type segmentMark struct {
	gen   uint64
	last  LSN  // the highest LSN of the volume in the segment
	fence bool // a fence record is there: it says in which epoch and generation the volume is
}

// noted returns list with one more record, the newest.
func noted(list []segmentMark, gen uint64, rec *journal.Record) []segmentMark {
	if n := len(list); n == 0 || list[n-1].gen != gen {
		list = append(list, segmentMark{gen: gen})
	}
	m := &list[len(list)-1]
	m.last, m.fence = max(m.last, LSN(rec.LSN)), m.fence || rec.Kind == journal.KindFence
	return list
}

// add notes records. They come in journal order.
func (s *segments) add(run []*journal.Entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := len(s.list)
	for _, en := range run {
		s.list = noted(s.list, en.Loc.Segment, &en.Record)
	}
	if len(s.list) > before {
		s.entered()
	}
}

// stand notes that segment gen says where the volume stands, and that no record behind end counts any more.
func (s *segments) stand(gen uint64, end LSN) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.list = standIn(s.list, gen, end)
	s.entered()
}

func standIn(list []segmentMark, gen uint64, end LSN) []segmentMark {
	for i := range list {
		list[i].last = min(list[i].last, end)
	}
	if n := len(list); n == 0 || list[n-1].gen != gen {
		return append(list, segmentMark{gen: gen, last: end})
	}
	list[len(list)-1].last = end
	return list
}

// upTo returns the highest LSN in the segments up to gen, and false if the volume has nothing there.
func (s *segments) upTo(gen uint64) (lsn LSN, any bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.list {
		if m.gen > gen {
			break
		}
		lsn, any = max(lsn, m.last), true
	}
	return lsn, any
}

// span returns the oldest segment with records of the volume, and whether segment gen has any.
func (s *segments) span(gen uint64) (first uint64, in bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.list) == 0 {
		return gen + 1, false
	}
	return s.list[0].gen, markedIn(s.list, gen)
}

func markedIn(list []segmentMark, gen uint64) bool {
	_, in := slices.BinarySearchFunc(list, gen, func(m segmentMark, gen uint64) int { return cmp.Compare(m.gen, gen) })
	return in
}

// covered returns the last segment up to gen through which no record is above lsn; 0 if there is none.
func (s *segments) covered(lsn LSN, gen uint64) (last uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.list {
		if m.gen > gen || m.last > lsn {
			break
		}
		last = m.gen
	}
	return last
}

// fencedBeyond reports whether the volume has a fence record in a segment after gen.
func (s *segments) fencedBeyond(gen uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.list, func(m segmentMark) bool { return m.fence && m.gen > gen })
}

// drop forgets the segments up to gen.
func (s *segments) drop(gen uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := 0
	for i < len(s.list) && s.list[i].gen <= gen {
		i++
	}
	s.list = append(s.list[:0], s.list[i:]...)
}
