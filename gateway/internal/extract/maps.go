package extract

import (
	"fmt"
	"iter"
	"math"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// replayInto builds a map without zeros.
func replayInto(m *extent.Map, keys *volumelog.Keys) volumelog.Replay {
	return volumelog.Replay{
		Keys:  keys,
		Reset: func(*volumelog.Manifest) error { m.Clear(); return nil },
		Entry: func(e volumelog.Entry) error {
			x, err := extentOf(volumelog.Extent{Kind: e.Kind, LSN: e.LSN, Offset: e.Offset, Length: e.Length, BlockLength: e.BlockLength}, e.Location)
			if err == nil && x.Kind != extent.Zero {
				m.Insert(x)
			}
			return err
		},
		Apply: func(h *volumelog.Header) error { return apply(m, h) },
	}
}

func apply(m *extent.Map, h *volumelog.Header) error {
	for i, stored := range h.Extents {
		x, err := extentOf(stored, h.Location(stored))
		if err != nil {
			return err
		}
		if h.Sources == nil {
			replace(m, x)
			continue
		}
		source, err := extentOf(stored, h.Sources[i])
		if err != nil {
			return err
		}
		for _, old := range m.Lookup(x.Start, x.Sectors, nil) {
			if old == source.Part(old.Start, old.Sectors) { // a relocation moves only what is still at its source
				replace(m, x.Part(old.Start, old.Sectors))
			}
		}
	}
	return nil
}

func unmap(m *extent.Map, x extent.Extent) { m.RemoveUpTo(x.Start, x.Sectors, math.MaxUint64) }

func replace(m *extent.Map, x extent.Extent) {
	unmap(m, x)
	if x.Kind != extent.Zero {
		m.Insert(x)
	}
}

func extentOf(e volumelog.Extent, at volumelog.Location) (extent.Extent, error) {
	x := extent.Extent{
		Start: e.Offset / sector, Sectors: e.Length / sector, LSN: e.LSN,
		Loc: extent.Location{Epoch: uint32(at.Epoch), Ref: at.Seq, Header: at.HeaderBlocks, Sector: at.Sector},
	}
	switch e.Kind {
	case volumelog.ExtentData:
		x.Kind = extent.Data
	case volumelog.ExtentZero:
		x.Kind = extent.Zero
	case volumelog.ExtentSame:
		x.Kind, x.Loc.Block = extent.Same, uint8(e.BlockLength/sector)
	}
	if x.Validate() != nil || at.Epoch > math.MaxUint32 {
		return x, fmt.Errorf("%w: invalid extent at offset %d in object %v", objectstore.ErrCorrupt, e.Offset, at.Position())
	}
	return x, nil
}

func locationOf(x extent.Extent) volumelog.Location {
	return volumelog.Location{Epoch: uint64(x.Loc.Epoch), Seq: x.Loc.Ref, HeaderBlocks: x.Loc.Header, Sector: x.Loc.Sector}
}

func objectOf(x extent.Extent) volumelog.Position { return locationOf(x).Position() }

// sameWrite reports whether y, which lies within x, has the content of x there. An LSN of 0 is unknown.
func sameWrite(x, y extent.Extent) bool {
	if x.LSN == 0 {
		return y == x.Part(y.Start, y.Sectors)
	}
	return x.LSN == y.LSN
}

// without yields the parts of some extents whose content m does not have.
func without(all iter.Seq[extent.Extent], m *extent.Map) iter.Seq[extent.Extent] {
	return func(yield func(extent.Extent) bool) {
		var found []extent.Extent
		for x := range all {
			at := x.Start
			found = m.Lookup(x.Start, x.Sectors, found[:0])
			for _, y := range found {
				if !sameWrite(x, y) {
					continue
				}
				if at < y.Start && !yield(x.Part(at, y.Start-at)) {
					return
				}
				at = y.End()
			}
			if at < x.End() && !yield(x.Part(at, x.End()-at)) {
				return
			}
		}
	}
}
