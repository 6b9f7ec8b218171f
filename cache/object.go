package cache

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// build makes the object of a flight: its records, with what they overwrite of each other
// left out, in order of address. The payload is read from the journal, verified, straight to its
// place in the object, and summed while the processor's cache has it. The same flight always gives the same bytes.
func (v *Volume) build(b *builder, g *journal.Gatherer, f *flight) ([]byte, logged, error) {
	attrs := v.attributes(f.sizeAt)
	m := extent.NewMap()
	for _, p := range f.recs {
		switch p.rec.Kind {
		case journal.KindData, journal.KindZero, journal.KindSame:
			m.Insert(v.extentOf(p.rec, p.loc, int32(attrs.BlockSize)))
		}
	}
	list := slices.Collect(m.Walk())
	h := v.objectHeader(v.home.writer.Load(), f.seq)
	h.Attributes, h.Snapshots = attrs, f.table
	if n := len(f.recs); n > 0 {
		h.FirstLSN, h.LastLSN, h.Time = f.recs[0].rec.LSN, f.recs[n-1].rec.LSN, time.Unix(0, f.recs[n-1].rec.Time)
	} else { // of a rescue
		at := v.home.position()
		h.FirstLSN, h.LastLSN, h.Time = uint64(at.LSN)+1, uint64(at.LSN), at.Time
	}
	var err error
	if r := f.relocation(); r != nil {
		err = r.fill(b)
	} else {
		err = v.fillWith(b, g, &h, list, f.carried)
	}
	if err != nil {
		return nil, logged{}, err
	}
	body, err := b.Finish(&h)
	if err != nil {
		return nil, logged{}, err
	}
	h.Extents = slices.Clone(h.Extents) // the builder is reused before the object enters the map
	o, err := newLogged(&h)
	return body, o, err
}

// fill reads extents from the journal into the object with the header h.
func (v *Volume) fill(b *builder, g *journal.Gatherer, h *volumelog.Header, list []extent.Extent) error {
	return v.fillWith(b, g, h, list, nil)
}

// fillWith is fill that adds the data which a rescue carries, unless that is nil.
func (v *Volume) fillWith(b *builder, g *journal.Gatherer, h *volumelog.Header, list []extent.Extent, carried *relocation) error {
	extents, payload := len(list), 0
	if carried != nil {
		extents, payload = extents+len(carried.extents), len(carried.data)
	}
	for i := range list {
		payload += payloadOf(&list[i])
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
		if err := v.appendExtent(b, &list[i]); err != nil {
			return err
		}
	}
	g.Filled = b.Filled
	err := g.Read(v.e.journal, b.pieces)
	g.Filled = nil
	clear(b.pieces)
	return err
}

func payloadOf(x *extent.Extent) int {
	switch x.Kind {
	case extent.Data:
		return int(x.Sectors) * sectorBytes
	case extent.Same:
		return int(x.Loc.Block) * sectorBytes
	}
	return 0
}

func (v *Volume) appendExtent(b *builder, x *extent.Extent) error {
	off, n := x.Start*sectorBytes, x.Sectors*sectorBytes
	loc, skip := journalLocation(x)
	switch x.Kind {
	case extent.Zero:
		return b.Zero(x.LSN, off, n)
	case extent.Same:
		block := make([]byte, payloadOf(x))
		if err := v.e.journal.ReadAt(loc, skip, block); err != nil {
			return err
		}
		if x.Phase() != 0 {
			return fmt.Errorf("a repeated block begins within a block at sector %d: %w", x.Start, ErrDamaged)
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

// homeExtent describes an extent of an object as one of the home map. What comes from a
// bucket is checked.
func homeExtent(loc volumelog.Location, x volumelog.Extent) (extent.Extent, error) {
	y := extent.Extent{Start: x.Offset / sectorBytes, Sectors: x.Length / sectorBytes, LSN: x.LSN}
	switch x.Kind {
	case volumelog.ExtentData:
		y.Kind = extent.Data
	case volumelog.ExtentZero:
		y.Kind = extent.Zero
	case volumelog.ExtentSame:
		y.Kind, y.Loc.Block = extent.Same, uint8(x.BlockLength/sectorBytes)
	}
	if y.Kind != extent.Zero {
		y.Loc.Ref, y.Loc.Epoch, y.Loc.Header, y.Loc.Sector = loc.Seq, uint32(loc.Epoch), loc.HeaderBlocks, loc.Sector
	}
	if err := y.Validate(); err != nil || loc.Epoch > 1<<32-1 {
		return extent.Extent{}, fmt.Errorf("object %d/%d contains an invalid extent: %w: %w", loc.Epoch, loc.Seq, ErrDamaged, err)
	}
	return y, nil
}

// mostBuilding bounds the objects that are built at a time: each reads the journal into 4 MiB of memory of its own, and brings more
// than any store takes.
const mostBuilding = 8

// builder makes objects, one after the other.
type builder struct {
	volumelog.Builder
	pieces  []journal.Piece // what the journal has to be read for
	into    [][]byte        // and where to
	doubled bool            // its second buffer holds a slot
}

// builders bounds the memory of objects that are being built or sent to one bucket, on all
// volumes together, and reuses it: the builder that was used last is the next, because its memory may still be in the processor's cache,
// and because no more are made than are in use at once.
type builders struct {
	slots chan struct{} // one element per builder that is in use, and one per doubled builder

	mu      sync.Mutex // guards what follows
	idle    []*builder
	doubled int
}

func newBuilders(n int) builders { return builders{slots: make(chan struct{}, n)} }

func (c *builders) take(ctx context.Context) (*builder, error) {
	select {
	case c.slots <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	last := len(c.idle) - 1
	if last < 0 {
		return new(builder), nil
	}
	b := c.idle[last]
	c.idle = c.idle[:last]
	return b, nil
}

// give returns a builder. One that has grown a large buffer for compression or encryption leaves its
// slot taken for good, so that fewer builders share the same memory.
func (c *builders) give(b *builder) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case b.doubled || b.EncodedCapacity() < 1<<20:
		c.idle = append(c.idle, b)
	case c.doubled < cap(c.slots)/2:
		if i := slices.IndexFunc(c.idle, func(b *builder) bool { return !b.doubled }); i >= 0 {
			c.idle = slices.Delete(c.idle, i, i+1)
		}
		b.doubled, c.doubled, c.idle = true, c.doubled+1, append(c.idle, b)
		return
	}
	<-c.slots
}
