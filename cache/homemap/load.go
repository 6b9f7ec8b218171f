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

	writing Batch      // being stored while the next one fills
	written chan error // its result; nil if no write is in flight
	err     error      // the first failure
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

// write starts to store the finished pages, after the previous ones.
func (l *Loader) write() error {
	if err := l.wait(); err != nil {
		return err
	}
	l.batch, l.writing, l.written = l.writing, l.batch, make(chan error, 1)
	l.batch.reset()
	l.m.insertMu.Lock() // here, so that Reset and Close wait for the write of an abandoned load
	go func() {
		err := l.m.storePagesLocked(&l.writing)
		l.m.insertMu.Unlock()
		l.written <- err
	}()
	return nil
}

func (l *Loader) wait() error {
	if l.written != nil {
		l.err = <-l.written
		l.written = nil
	}
	return l.err
}

// storePagesLocked stores pages, and only then marks them as present. The caller holds insertMu.
func (m *Map) storePagesLocked(b *Batch) error {
	m.flushMu.Lock()
	defer m.flushMu.Unlock()
	if m.closed != nil || len(b.Records) == 0 { // Close holds insertMu
		return m.closed
	}
	if err := m.apply(b); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range b.Records {
		m.present.set(r.Key)
	}
	m.changed = true
	return nil
}

// Finish writes the remaining pages. Add must not be called afterwards.
func (l *Loader) Finish() error {
	if err := l.endPage(); err != nil {
		return err
	}
	if err := l.write(); err != nil {
		return err
	}
	return l.wait()
}
