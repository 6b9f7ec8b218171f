package homemap

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/internal/fair"
)

// flushed is a page that is being written.
type flushed struct {
	p   *page
	gen uint64
}

// flushSome writes up to one batch of dirty pages and reports whether there were any.
// The caller holds flushMu.
func (m *Map) flushSome() (bool, error) {
	list, _, err := m.encodeDirty()
	if len(list) == 0 || err != nil {
		return false, err
	}
	return true, m.storePages(&m.batch, list)
}

// encodeDirty starts a new batch with as many dirty pages as fit, and reports whether that is all of
// them. Lookups wait for one page at most. The caller holds flushMu.
func (m *Map) encodeDirty() (list []flushed, all bool, err error) {
	m.batch.reset()
	m.mu.RLock()
	dirty, err := slices.Collect(maps.Values(m.dirty)), m.closed
	m.mu.RUnlock()
	var y fair.Yielder
	for _, p := range dirty {
		fits := true
		m.mu.Lock()
		if m.dirty[p.num] == p && m.compactLocked(p) {
			if fits = m.batch.Fits(p.MaxEncodedLen()); fits {
				m.batch.put(Pages, p.num, func(b []byte) []byte {
					return p.AppendEncode(b, extent.PageID{Volume: m.volume, Number: p.num})
				})
				list = append(list, flushed{p, p.gen})
			}
		}
		m.mu.Unlock()
		if !fits {
			return list, false, nil
		}
		y.Step()
	}
	return list, true, err
}

// compactLocked removes the zeros from a dirty page, and reports whether the page still needs a record.
func (m *Map) compactLocked(p *page) bool {
	p.DropZeros()
	m.resizedLocked(p)
	if _, covered := m.coarse.At(p.num); covered || p.Len() > 0 {
		return true
	}
	m.present.clear(p.num, p.num+1)
	m.addStaleLocked(pageRange{p.num, p.num + 1})
	m.dropPageLocked(p)
	return false
}

// storePages applies a batch, and marks those of its pages as clean that have not changed since.
func (m *Map) storePages(b *Batch, list []flushed) error {
	if err := m.apply(b); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, f := range list {
		m.cache.wrote.Add(f.p.size)
		if m.pages[f.p.num] == f.p && f.p.gen == f.gen {
			m.cleanLocked(f.p)
		}
	}
	return nil
}

// spill writes one batch of dirty pages, on behalf of whoever needs the memory.
func (m *Map) spill() error {
	m.flushMu.Lock()
	defer m.flushMu.Unlock()
	_, err := m.flushSome()
	if errors.Is(err, ErrClosed) {
		return nil // it has no dirty pages any more
	}
	m.cache.spills.Add(float64(len(m.batch.Records)))
	return err
}

// Checkpoint makes the map durable together with c, which says how far in the object
// log the map is: nothing that was inserted may lie behind it being missing, so c is
// that of the last Insert or an earlier one. The context is looked at between steps;
// what was written until then stays, and does no harm.
func (m *Map) Checkpoint(ctx context.Context, c Checkpoint) error {
	if len(c.Blob) > MaxLargeBlob {
		return fmt.Errorf("homemap: blob of %d bytes, at most %d", len(c.Blob), MaxLargeBlob)
	}
	// Most of the work while Inserts go on, the rest while they wait.
	m.mu.RLock()
	rounds := len(m.dirty) / 1024
	m.mu.RUnlock()
	for range rounds {
		if err := ctx.Err(); err != nil {
			return err
		}
		m.flushMu.Lock()
		more, err := m.flushSome()
		m.flushMu.Unlock()
		if err != nil {
			return err
		}
		if !more {
			break
		}
	}
	m.insertMu.Lock()
	defer m.insertMu.Unlock()
	if err := m.settle(); err != nil { // an Insert may have failed to
		return err
	}
	m.flushMu.Lock()
	defer m.flushMu.Unlock()
	for {
		if err := ctx.Err(); err != nil {
			return err
		}
		list, all, err := m.encodeDirty()
		if err == nil && all {
			if err := m.writeMeta(c, list); err != nil {
				return err
			}
			return m.clean()
		}
		if err == nil {
			err = m.storePages(&m.batch, list)
		}
		if err != nil {
			return err
		}
	}
}

// writeMeta writes presence and meta in one batch, with the last dirty pages if there is room. Those
// are in m.batch. The caller holds insertMu and flushMu.
func (m *Map) writeMeta(c Checkpoint, list []flushed) error {
	c.Blob = slices.Clone(c.Blob)
	pages := m.batch
	m.mu.RLock()
	d := meta{Checkpoint: c, coarse: m.coarse.Clone(), stale: slices.Clone(m.stale)}
	var rec []byte
	written := m.present.dirty
	for i := range m.present.chunks {
		if m.present.empty(i) {
			if written[i] {
				m.batch.delete(Presence, uint64(i))
			}
			continue
		}
		rec = m.present.appendChunk(rec[:0], m.volume, i)
		d.digest.add(rec)
		if written[i] {
			m.batch.put(Presence, uint64(i), func(b []byte) []byte { return append(b, rec...) })
		}
	}
	m.mu.RUnlock()
	m.batch.put(Meta, 0, func(b []byte) []byte { return d.appendTo(b, m.volume) })
	if b := &m.batch; len(list) > 0 && (b.bytes > MaxBatchBytes || len(b.Records) > MaxBatchRecords) {
		if err := m.storePages(&pages, list); err != nil {
			return err
		}
		b.Records, b.bytes, list = b.Records[len(list):], b.bytes-pages.bytes, nil
	}
	if err := m.storePages(&m.batch, list); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, w := range written {
		if w {
			m.present.dirty[i] = false
			if m.present.empty(i) {
				m.present.setChunk(uint64(i), nil)
			}
		}
	}
	m.last, m.hasLast, m.changed = c, true, false
	return nil
}

// cleanPerCheckpoint bounds the keys that a checkpoint visits to remove pages that are
// not present: no more deletions than fit into one batch.
const cleanPerCheckpoint = min(MaxBatchRecords, MaxBatchBytes/recordOverhead)

// clean removes pages from the store that are not present according to the checkpoint
// that has just become durable. The caller holds insertMu and flushMu.
func (m *Map) clean() error {
	m.mu.RLock()
	stale := slices.Clone(m.stale)
	m.mu.RUnlock()
	m.batch.reset()
	budget := cleanPerCheckpoint
	var rest []pageRange
	for i, r := range stale {
		if budget == 0 {
			rest = append(rest, stale[i:]...)
			break
		}
		done := r.to
		err := m.scanStale(r, func(num uint64, _ []byte) (bool, error) {
			if num >= r.to {
				return false, nil
			}
			if budget == 0 {
				budget, done = 0, num
				return false, nil
			}
			budget--
			if !m.present.has(num) { // nobody changes it while insertMu is held
				m.batch.delete(Pages, num)
			}
			return true, nil
		})
		if err != nil {
			return err
		}
		if done < r.to {
			rest = append(rest, pageRange{done, r.to})
		}
	}
	if len(m.batch.Records) > 0 {
		if err := m.apply(&m.batch); err != nil {
			return err
		}
	}
	m.mu.Lock()
	m.stale = rest
	m.mu.Unlock()
	return nil
}

// Snapshot is the state of a map at a checkpoint. It is read by one goroutine, and
// closed, because the store keeps old versions for it.
type Snapshot struct {
	Checkpoint
	m       *Map
	view    View
	present *presence
	coarse  extent.Coarse
}

// Snapshot returns the state at the last checkpoint. Nothing may have been inserted
// since (ErrNotCheckpointed): call it right after Checkpoint.
func (m *Map) Snapshot() (*Snapshot, error) {
	m.insertMu.Lock()
	defer m.insertMu.Unlock()
	m.flushMu.Lock()
	defer m.flushMu.Unlock()
	m.mu.RLock()
	defer m.mu.RUnlock()
	switch {
	case m.closed != nil:
		return nil, m.closed
	case m.changed || !m.hasLast:
		return nil, ErrNotCheckpointed
	}
	v, err := m.store.View()
	if err != nil {
		return nil, err
	}
	return &Snapshot{Checkpoint: m.last, m: m, view: v, present: m.present.clone(), coarse: m.coarse.Clone()}, nil
}

// Walk calls yield for everything that the map has in the bucket, in order, extents
// that continue each other joined, without zeros. It stops at yield's first error and
// returns it.
func (s *Snapshot) Walk(yield func(extent.Extent) error) error {
	var buf, part []extent.Extent
	give := func(keep int) error {
		for len(buf) > keep {
			if err := yield(buf[0]); err != nil {
				return err
			}
			buf = buf[1:]
		}
		return nil
	}
	var pos uint64
	var p extent.Page
	var y fair.Yielder
	want, more := s.present.next(0)
	err := s.scan(want, func(num uint64, rec []byte) (bool, error) {
		if more && num < want {
			return true, nil // a page that is not present any more
		}
		if !more || num > want {
			return false, nil
		}
		if err := p.Decode(rec, extent.PageID{Volume: s.m.volume, Number: num}); err != nil {
			return false, fmt.Errorf("%w: volume %s page %d: %w", ErrDamaged, s.m.volume, num, err)
		}
		y.Step()
		base := num << extent.PageShift
		buf = s.coarse.Append(pos, base, slices.Clone(buf), 0)
		part = p.Lookup(base, extent.PageSectors, part[:0])
		for _, e := range part {
			if e.Kind != extent.Zero {
				buf = extent.Append(buf, 0, e)
			}
		}
		pos = base + extent.PageSectors
		want, more = s.present.next(num + 1)
		return true, give(1)
	})
	if err != nil {
		return err
	}
	if more {
		return fmt.Errorf("%w: volume %s page %d is missing", ErrDamaged, s.m.volume, want)
	}
	buf = s.coarse.Append(pos, extent.MaxSectors, slices.Clone(buf), 0)
	return give(0)
}

// Close ends the snapshot.
func (s *Snapshot) Close() { s.view.Close() }

// Reset empties the map, in memory and in the store.
func (m *Map) Reset() error {
	m.insertMu.Lock()
	defer m.insertMu.Unlock()
	m.flushMu.Lock()
	defer m.flushMu.Unlock()
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed != nil {
		return m.closed
	}
	m.emptyLocked()
	return m.store.Drop(m.volume)
}

func (m *Map) emptyLocked() {
	for _, p := range m.pages {
		m.dropPageLocked(p)
	}
	m.clear()
}

// Drop removes the volume from the store and closes the map.
func (m *Map) Drop() error {
	if err := m.Reset(); err != nil {
		return err
	}
	return m.Close()
}

// Close frees the map's memory. What was not checkpointed is gone. It may be called
// more than once.
func (m *Map) Close() error {
	m.insertMu.Lock()
	defer m.insertMu.Unlock()
	m.flushMu.Lock()
	defer m.flushMu.Unlock()
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed == nil {
		m.emptyLocked()
		m.closed = ErrClosed
		m.cache.detach(m)
	}
	return nil
}
