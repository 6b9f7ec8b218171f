package homemap

import (
	"slices"

	"github.com/isergate/isergate/cache/extent"
)

// pruneStep is how many pages one call of Prune visits.
const pruneStep = 64

// Prune unmaps the extents for which drop returns true, in a few pages from the given one on. It returns
// the page to go on from, or 0 at the end. A pass begins at page 0. drop must select the oldest changes.
// After a crash any of them may be gone, also if no checkpoint followed.
func (m *Map) Prune(from uint64, drop func(extent.Extent) bool) (next uint64, err error) {
	m.insertMu.Lock()
	defer m.insertMu.Unlock()
	if from == 0 { // first, because they would show through an emptied page
		m.mu.Lock()
		for _, e := range slices.Clone(m.coarse.All()) {
			if drop(e) {
				m.coarse.RemoveUpTo(e.Start, e.Sectors, ^uint64(0))
				m.changed = true
			}
		}
		m.mu.Unlock()
	}
	next = from
	var list []extent.Extent
	for range pruneStep {
		p, err := m.loadNext(next)
		if p == nil {
			return 0, err
		}
		next, list = p.num+1, p.Lookup(p.num<<extent.PageShift, extent.PageSectors, list[:0])
		if kept := slices.DeleteFunc(list, drop); len(kept) < p.Len() {
			p.Page = extent.Page{}
			for _, e := range kept {
				p.Insert(e)
			}
			m.markDirtyLocked(p)
			if m.changed = true; p.Len() == 0 && len(m.stale) > maxStale/2 {
				m.addStaleLocked(pageRange{from, next}) // one range for many pages
			}
			m.compactLocked(p)
		}
		m.mu.Unlock()
		if m.cache.dirty.Load() > m.cache.limit/2 {
			if err := m.cache.spill(); err != nil {
				return from, err
			}
		}
		m.cache.evict()
	}
	return next, nil
}

// loadNext returns the first present page from num on, with m.mu held, or else nil.
func (m *Map) loadNext(num uint64) (*page, error) {
	for more := true; ; num++ {
		m.mu.RLock()
		num, more = m.present.next(num)
		closed := m.closed
		m.mu.RUnlock()
		if !more {
			return nil, closed
		}
		if p, err := m.load(num); p != nil || err != nil {
			return p, err
		}
		m.mu.Unlock()
	}
}

// Exceeds reports whether the map's pages have more than n extents. It reads no more than that.
func (m *Map) Exceeds(n int) (bool, error) {
	for num := uint64(0); n >= 0; m.cache.evict() {
		p, err := m.loadNext(num)
		if p == nil {
			return false, err
		}
		n, num = n-p.Len(), p.num+1
		m.mu.Unlock()
	}
	return true, nil
}

// HasStalePages reports whether the store may hold unused pages. Each checkpoint deletes some.
func (m *Map) HasStalePages() bool {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return len(m.stale) > 0
}

// fewPages is up to how many pages a walk reads one by one. A scan would also step over all the
// records that were deleted between them.
const fewPages = 1024

// scan is Reader.Scan of the pages, from the first present one on.
func (s *Snapshot) scan(first uint64, fn func(uint64, []byte) (bool, error)) (err error) {
	if _, unsaved := s.view.(overlay); unsaved || s.present.count() > fewPages {
		return s.view.Scan(s.m.volume, Pages, first, false, fn)
	}
	var rec []byte
	for num, more := s.present.next(first); more; num, more = s.present.next(num + 1) {
		if rec, more, err = s.view.Get(s.m.volume, Pages, num, rec[:0]); more {
			more, err = fn(num, rec)
		}
		if !more || err != nil {
			break
		}
	}
	return err
}

// scanStale is Reader.Scan of the pages' keys from the start of r. It reads a short range key by key,
// for the same reason.
func (m *Map) scanStale(r pageRange, fn func(uint64, []byte) (bool, error)) error {
	if r.to-r.from > pruneStep {
		return m.store.Scan(m.volume, Pages, r.from, true, fn)
	}
	for num, more := r.from, true; more && num < r.to; num++ {
		_, found, err := m.store.Get(m.volume, Pages, num, nil)
		if found {
			more, err = fn(num, nil)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
