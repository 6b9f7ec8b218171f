package gc

import (
	"context"
	"math"
	"slices"
	"sync"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/gather"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Relocation by address is a merge sort whose runs are objects. See "Defragmentation" in DESIGN.md.

const (
	// fetchBytes is the mean size of GETs below which another pass is cheaper.
	fetchBytes = 128 << 10
	// presortPasses bounds the passes before the last. They suffice for the largest window.
	presortPasses = 2
)

// sortExtents bounds the extents that a sorter holds in memory.
var sortExtents = gather.IndexExtents

// sorter relocates data in order of address.
type sorter struct {
	*relocator
	gather.Scanner
	fragments *fragments
	fetches   int64 // an estimate of its GETs
}

// newSorter returns a sorter for the extents that pick chooses from each region, with the help of f.
func newSorter(r *relocator, f *fragments, pick func([]extent.Extent) []extent.Extent) *sorter {
	c := r.c
	batch := int64(2*c.slots.relocations.width) * c.env.MaxObjectBytes
	return &sorter{relocator: r, fragments: f, Scanner: gather.Scanner{
		Lookup: c.tier.LookupClean, Pick: pick, Misses: c.tier.Misses, Region: uint64(c.regionBytes()) / work.SectorBytes,
		BatchBytes: batch, FetchBytes: min(fetchBytes, batch/32), Index: sortExtents, MinScans: 2,
	}}
}

func (c *Collector) sectors() uint64 { return uint64(c.env.Size.Load()) / work.SectorBytes }

// measure returns the size of the data that the sorter would move.
func (s *sorter) measure(ctx context.Context) (bytes int64, err error) {
	err = s.Each(ctx, 0, s.c.sectors(), func(list []extent.Extent) error {
		for i := range list {
			bytes += int64(home.PayloadOf(&list[i]))
		}
		return nil
	})
	return bytes, err
}

// sort relocates the data of a window. report, if set, is told of its progress up to w.Bytes.
func (s *sorter) sort(ctx context.Context, w *gather.Window, report func(bytes int64)) (err error) {
	total, done := w.Bytes, int64(0)
	track := func(share int64) { // of the progress, for the next pass
		from, before, scale := done, s.moved, float64(share)/float64(w.Bytes)
		if done += share; report != nil {
			s.total, s.progress = math.MaxInt64, func(moved, _ int64) { report(from + min(share, int64(float64(moved-before)*scale))) }
		}
	}
	if s.Scattered(w) {
		s.fragments.runs = s.c.home.At().Position
		defer func() { s.fragments.runs = volumelog.Position{} }()
	}
	for pass := 0; pass < presortPasses && s.Scattered(w); pass++ {
		track((total - done) / 2)
		if err := s.presort(ctx, w); err != nil {
			return err
		}
		if w, err = s.Resurvey(ctx, w); err != nil {
			return err
		}
	}
	if w.Bytes == 0 {
		return nil
	}
	track(total - done)
	s.fetches += w.Fetches
	return s.run(ctx, func(ctx context.Context, b *batcher) error {
		m := s.newMerger(b)
		if err := s.Each(ctx, w.Start, w.End, func(list []extent.Extent) error { return m.add(ctx, list) }); err != nil {
			return err
		}
		return m.flush(ctx)
	})
}

// presort merges each group of the window's objects into one sorted run.
func (s *sorter) presort(ctx context.Context, w *gather.Window) error {
	index, extents := s.c.slots.relocations.index, int64(min(w.Extents, s.Index))
	if err := index.Acquire(ctx, extents); err != nil {
		return err
	}
	defer index.Release(extents)
	s.fetches += w.Objects()
	return s.run(ctx, func(ctx context.Context, b *batcher) error {
		m := s.newMerger(b)
		return s.ByObject(ctx, w, int(s.BatchBytes/(4*s.FetchBytes)), math.MaxInt64, func(list []extent.Extent) error {
			if err := m.add(ctx, list); err != nil {
				return err
			}
			return m.flush(ctx)
		}, nil)
	})
}

// merger turns extents in order of address into objects. If they have many sources, it reads the data
// of several objects at once, which makes the GETs longer.
type merger struct {
	s       *sorter
	b       *batcher
	extents []extent.Extent
	bytes   int64
	sources map[volumelog.Position]bool
}

func (s *sorter) newMerger(b *batcher) *merger {
	if s.rest > 0 {
		b.garbage = noGarbage
	}
	return &merger{s: s, b: b, sources: map[volumelog.Position]bool{}}
}

func (m *merger) add(ctx context.Context, list []extent.Extent) error {
	for _, x := range list {
		if n := len(m.extents); n > 0 && x.Kind == extent.Same && m.extents[n-1].End() == x.Start { // a scan splits it
			joined := m.extents[n-1]
			if joined.Sectors += x.Sectors; joined.Part(x.Start, x.Sectors) == x {
				m.extents[n-1] = joined
				continue
			}
		}
		if next := m.bytes + int64(home.PayloadOf(&x)); next > m.s.BatchBytes || next > m.s.c.env.MaxObjectBytes && m.plain() {
			if err := m.flush(ctx); err != nil {
				return err
			}
		}
		m.extents, m.bytes, m.sources[home.ObjectOf(&x)] = append(m.extents, x), m.bytes+int64(home.PayloadOf(&x)), true
	}
	return nil
}

// plain reports whether the batch is one object with few sources, which needs no buffer.
func (m *merger) plain() bool {
	return m.bytes <= m.s.c.env.MaxObjectBytes && int64(len(m.sources)) <= max(3, m.bytes/(4*m.s.FetchBytes))
}

func (m *merger) flush(ctx context.Context) error {
	defer func() {
		m.extents, m.bytes = m.extents[:0], 0
		clear(m.sources)
	}()
	if m.bytes > m.s.c.env.MaxObjectBytes {
		return m.flushBuffered(ctx)
	}
	for _, x := range m.extents {
		if err := m.b.addExtent(ctx, x); err != nil {
			return err
		}
	}
	return m.b.flush(ctx)
}

func (m *merger) flushBuffered(ctx context.Context) error {
	c := m.s.c
	return c.slots.relocations.buffers.Do(ctx, func() error {
		all, err := m.s.read(ctx, m.extents)
		if err != nil {
			return err
		}
		var uploads sync.WaitGroup
		defer uploads.Wait() // they use the buffer
		for len(all.Extents) > 0 {
			object := cutObject(all, c.env.MaxObjectBytes)
			uploads.Add(1)
			if err := m.b.start(ctx, int64(len(object.Data)), func(paid bool) error {
				defer uploads.Done()
				return m.s.store(ctx, object, paid)
			}); err != nil {
				uploads.Done()
				return err
			}
		}
		return nil
	})
}

// cutObject removes the first object's worth of data from r, and returns it.
func cutObject(r *destage.Relocation, maxBytes int64) *destage.Relocation {
	n, bytes := 1, home.PayloadOf(&r.Extents[0])
	for ; n < min(len(r.Extents), destage.MaxObjectRecords) && int64(bytes+home.PayloadOf(&r.Extents[n])) <= maxBytes; n++ {
		bytes += home.PayloadOf(&r.Extents[n])
	}
	first := &destage.Relocation{Extents: slices.Clip(r.Extents[:n]), Data: slices.Clip(r.Data[:bytes])}
	r.Extents, r.Data = r.Extents[n:], r.Data[bytes:]
	return first
}

// copyByAddress returns once the home map refers to none of the matching objects.
func (c *Collector) copyByAddress(ctx context.Context, match func(volumelog.Position) bool, progress func(done, total int64)) error {
	if !c.env.Format3() {
		return ErrWaiting
	}
	return c.besideCycles(ctx, func(ctx context.Context) error {
		began := c.home.At()
		copies := c.newFragments(func(x *extent.Extent) bool { return x.LSN <= began.LSN && !home.ObjectOf(x).Before(began.Position) })
		s := newSorter(c.copier(nil), copies, func(list []extent.Extent) []extent.Extent {
			copies.count(list)
			return slices.DeleteFunc(list, func(x extent.Extent) bool { return !match(home.ObjectOf(&x)) && !copies.has(&x) })
		})
		total, err := s.measure(ctx)
		if err != nil {
			return err
		}
		var done int64
		report := func(bytes int64) {
			if progress != nil && total > 0 {
				progress(min(done+bytes, total), total)
			}
		}
		for at := uint64(0); at < c.sectors(); {
			w, err := s.Survey(ctx, at, c.sectors(), nil)
			if err == nil {
				err = s.sort(ctx, w, report)
			}
			if err != nil {
				return err
			}
			at, done = w.End, done+w.Bytes
		}
		if s.moved > done { // presorting has left garbage
			c.Sweep()
		}
		if s.unreadable != nil {
			return s.unreadable
		}
		report(total)
		return c.host.AwaitUploads(ctx, true) // dirty sectors were skipped
	})
}
