package homemap

import (
	"errors"
	"fmt"
	"math"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// This file has the rules by which the objects of a bucket change a map. The engine's maps and those of
// exports both follow them.

// ErrInvalidExtent means that an object or a stored map has an extent that no map can hold.
var ErrInvalidExtent = errors.New("invalid extent")

// Object is a data object of the log.
type Object struct {
	Header  *volumelog.Header
	Extents []extent.Extent // the header's, in the map's form
}

// NewObject checks the extents of a header and converts them.
func NewObject(h *volumelog.Header) (o Object, err error) {
	o = Object{h, make([]extent.Extent, len(h.Extents))}
	for i, x := range h.Extents {
		if o.Extents[i], err = convert(h.Location(x), x); err != nil {
			return Object{}, err
		}
	}
	return o, nil
}

// Changes returns the extents that the object inserts into the map that lookup reads. A relocation
// moves only the sectors that still have its LSN and source.
func (o Object) Changes(lookup func(start, n uint64, out []extent.Extent) ([]extent.Extent, error)) (moved []extent.Extent, err error) {
	if o.Header.Sources == nil {
		return o.Extents, nil
	}
	var current []extent.Extent
	for i, x := range o.Extents {
		source, err := convert(o.Header.Sources[i], o.Header.Extents[i])
		if err == nil {
			current, err = lookup(x.Start, x.Sectors, current[:0])
		}
		if err != nil {
			return nil, err
		}
		moved = Move{x, source.Loc}.appendMoved(moved, current)
	}
	return moved, nil
}

// ExtentOf checks an entry of a stored map and converts it.
func ExtentOf(e volumelog.Entry) (extent.Extent, error) {
	return convert(e.Location, volumelog.Extent{Kind: e.Kind, LSN: e.LSN, Offset: e.Offset, Length: e.Length, BlockLength: e.BlockLength})
}

func convert(loc volumelog.Location, x volumelog.Extent) (extent.Extent, error) {
	y := extent.Extent{Start: x.Offset / extent.SectorSize, Sectors: x.Length / extent.SectorSize, LSN: x.LSN}
	switch x.Kind {
	case volumelog.ExtentData:
		y.Kind = extent.Data
	case volumelog.ExtentZero:
		y.Kind = extent.Zero
	case volumelog.ExtentSame:
		y.Kind, y.Loc.Block = extent.Same, uint8(x.BlockLength/extent.SectorSize)
	}
	if y.Kind != extent.Zero {
		y.Loc.Ref, y.Loc.Epoch, y.Loc.Header, y.Loc.Sector = loc.Seq, uint32(loc.Epoch), loc.HeaderBlocks, loc.Sector
	}
	err := y.Validate()
	if err == nil && loc.Epoch > math.MaxUint32 {
		err = errors.New("its epoch is too high")
	}
	if err != nil {
		return extent.Extent{}, fmt.Errorf("object %d/%d contains an %w: %w", loc.Epoch, loc.Seq, ErrInvalidExtent, err)
	}
	return y, nil
}

// LocationOf returns where in the bucket the payload of an extent begins.
func LocationOf(x extent.Extent) volumelog.Location {
	return volumelog.Location{Epoch: uint64(x.Loc.Epoch), Seq: x.Loc.Ref, HeaderBlocks: x.Loc.Header, Sector: x.Loc.Sector}
}
