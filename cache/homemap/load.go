package homemap

import (
	"fmt"

	"github.com/isergate/isergate/cache/extent"
)

// Loader fills an empty map with extents that ascend and do not overlap. It writes each page once,
// straight to the store, so its memory is bounded and it evicts no other map's pages. Nothing else
// may change the map meanwhile. After an error the map is incomplete.
type Loader struct {
	m      *Map
	end    uint64      // of the last extent
	page   extent.Page // being filled
	num    uint64      // of page
	batch  Batch       // finished pages
	pieces []piece
}

// Loader returns a Loader for m. Its extents are in the map after Finish.
func (m *Map) Loader() *Loader { return &Loader{m: m} }

// Add takes the next extent.
func (l *Loader) Add(e extent.Extent) error {
	if err := e.Validate(); err != nil || e.Kind == extent.Zero {
		return err
	}
	if e.Start < l.end {
		return fmt.Errorf("%w: sector %d is loaded after %d", extent.ErrInvalid, e.Start, l.end)
	}
	l.end = e.End()
	if (l.end-1)>>extent.PageShift == l.num {
		l.page.Insert(e)
		return nil
	}
	head, coarse, tail := extent.Split(e, extent.MinCoarse)
	if coarse.Sectors > 0 {
		if err := l.m.Insert(coarse); err != nil {
			return err
		}
	}
	if err := l.addToPages(head); err != nil {
		return err
	}
	return l.addToPages(tail)
}

func (l *Loader) addToPages(e extent.Extent) error {
	l.pieces = appendPieces(l.pieces[:0], e)
	for i := range l.pieces {
		if num := l.pieces[i].num; num != l.num {
			if err := l.endPage(); err != nil {
				return err
			}
			l.num = num
		}
		l.page.Insert(l.pieces[i].e)
	}
	return nil
}

func (l *Loader) endPage() error {
	if l.page.Len() == 0 {
		return nil
	}
	if !l.batch.Fits(l.page.MaxEncodedLen()) {
		if err := l.write(); err != nil {
			return err
		}
	}
	l.batch.put(Pages, l.num, func(b []byte) []byte {
		return l.page.AppendEncode(b, extent.PageID{Volume: l.m.volume, Number: l.num})
	})
	l.page.Clear()
	return nil
}

// write stores the finished pages, and only then marks them as present.
func (l *Loader) write() error {
	m := l.m
	m.insertMu.Lock()
	defer m.insertMu.Unlock()
	m.flushMu.Lock()
	defer m.flushMu.Unlock()
	if m.closed != nil || len(l.batch.Records) == 0 { // Close holds insertMu
		return m.closed
	}
	if err := m.store.Apply(m.volume, &l.batch); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range l.batch.Records {
		m.present.set(r.Key)
	}
	m.changed = true
	l.batch.reset()
	return nil
}

// Finish writes the remaining pages. Add must not be called afterwards.
func (l *Loader) Finish() error {
	if err := l.endPage(); err != nil {
		return err
	}
	return l.write()
}
