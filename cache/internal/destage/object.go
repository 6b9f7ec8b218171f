package destage

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Source reads the payloads of records. One goroutine uses it at a time.
type Source interface {
	// Read fills the pieces. It may tell filled of each completed range, by the pieces' At.
	Read(pieces []journal.Piece, filled func(at, n int64)) error
	// ReadAt fills p, from off bytes after loc.
	ReadAt(loc journal.Location, off int64, p []byte) error
}

// JournalSource is the Source of a journal. Each holds up to 4 MiB of memory.
type JournalSource struct {
	*journal.Journal
	gatherer journal.Gatherer
}

// Read implements Source.
func (s *JournalSource) Read(pieces []journal.Piece, filled func(at, n int64)) error {
	s.gatherer.Filled = filled
	defer func() { s.gatherer.Filled = nil }()
	return s.gatherer.Read(s.Journal, pieces)
}

func (n *Node) withSource(ctx context.Context, f func(Source) error) error {
	return n.building.Do(ctx, func() error {
		s := <-n.sources
		defer func() { n.sources <- s }()
		return f(s)
	})
}

// Fill reads extents of the dirty map into b, as the payload of the object with header h.
func (n *Node) Fill(ctx context.Context, b *Builder, h *volumelog.Header, list []extent.Extent) error {
	return n.withSource(ctx, func(s Source) error { return b.fill(s, h, list, nil) })
}

// build makes the object of a flight: its records in order of address, without the data that they
// overwrite among themselves. The same flight always gives the same bytes.
func (d *Destager) build(b *Builder, s Source, f *flight) ([]byte, home.Object, error) {
	attrs := d.home.Attributes(f.sizeAt)
	m := extent.NewMap()
	for _, p := range f.recs {
		if p.IsWrite() {
			m.Insert(ExtentOf(&p.Record, p.Loc, int32(attrs.BlockSize)))
		}
	}
	list := slices.Collect(m.Walk())
	payload := 0 // of writes, so none in a relocation
	for i := range list {
		payload += home.PayloadOf(&list[i])
	}
	w, compress := d.home.Writer(), d.Settings().Compress
	w.SetEncoding(volumelog.Encoding{Format: min(int(d.env.FormatLevel.Load()), volumelog.Format3), Compress: compress})
	header := w.Header
	if compress && d.skipsCompression(f, payload) {
		header, compress = w.UncompressedHeader, false
	}
	h := header(f.seq) // the writer keeps the first attempt's choice
	h.Attributes, h.Snapshots = attrs, f.table
	if n := len(f.recs); n > 0 {
		h.FirstLSN, h.LastLSN, h.Time = f.recs[0].LSN, f.recs[n-1].LSN, time.Unix(0, f.recs[n-1].Time)
	} else { // of a rescue
		at := d.home.At()
		h.FirstLSN, h.LastLSN, h.Time = at.LSN+1, at.LSN, at.Time
	}
	var err error
	if r := f.relocation(); r != nil {
		err = r.fill(b, &h)
	} else {
		err = b.fill(s, &h, list, f.carried)
	}
	if err != nil {
		return nil, home.Object{}, err
	}
	filled := time.Now()
	body, err := b.Finish(&h)
	if err != nil {
		return nil, home.Object{}, err
	}
	if payload >= minRatedBytes {
		b.sending = sending{f, len(body), time.Now()}
		if compress {
			d.lanes.builders.compressed(payload, time.Since(filled))
		}
	}
	h.Extents = slices.Clone(h.Extents) // the builder is reused before the object enters the map
	o, err := home.NewObject(&h)
	return body, o, err
}

// fill reads the extents straight to their place in the object, after the carried data if any.
func (b *Builder) fill(s Source, h *volumelog.Header, list []extent.Extent, carried *Relocation) error {
	extents, payload := len(list), 0
	if carried != nil {
		extents, payload = extents+len(carried.Extents), len(carried.Data)
	}
	for i := range list {
		payload += home.PayloadOf(&list[i])
	}
	if err := b.Reset(extents, payload); err != nil {
		return err
	}
	b.Name(h.Volume, h.Position())
	if err := carried.appendAs(b, h.LastLSN); err != nil {
		return err
	}
	b.pieces, b.into = b.pieces[:0], b.into[:0]
	for i := range list {
		if err := b.appendExtent(s, &list[i]); err != nil {
			return err
		}
	}
	err := s.Read(b.pieces, b.Filled)
	clear(b.pieces)
	return err
}

func (b *Builder) appendExtent(s Source, x *extent.Extent) error {
	off, n := x.Start*work.SectorBytes, x.Sectors*work.SectorBytes
	loc, skip := JournalLocation(x)
	switch x.Kind {
	case extent.Zero:
		return b.Zero(x.LSN, off, n)
	case extent.Same:
		block := make([]byte, home.PayloadOf(x))
		if err := s.ReadAt(loc, skip, block); err != nil {
			return err
		}
		if x.Phase() != 0 {
			return fmt.Errorf("a repeated block begins within a block at sector %d: %w", x.Start, work.ErrDamaged)
		}
		return b.Same(x.LSN, off, n, block)
	}
	at := int64(b.Payload())
	pieces, err := b.Data(x.LSN, off, int(n))
	if err != nil {
		return err
	}
	from := len(b.into)
	b.into = append(b.into, pieces...)
	b.pieces = append(b.pieces, journal.Piece{Loc: loc, Off: skip, Into: b.into[from:], At: at})
	return nil
}
