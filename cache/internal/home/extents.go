package home

import (
	"fmt"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// FrameSectors is the unit in which objects are fetched and verified.
const FrameSectors = volumelog.FramePayload / sectorBytes

const sectorBytes = work.SectorBytes

// Object is a data object of the log.
type Object struct {
	Header  *volumelog.Header
	Extents []extent.Extent // the header's, in the map's form
}

// NewObject checks the extents of a header and converts them.
func NewObject(h *volumelog.Header) (o Object, err error) {
	o = Object{h, make([]extent.Extent, len(h.Extents))}
	for i, x := range h.Extents {
		if o.Extents[i], err = homeExtent(h.Location(x), x); err != nil {
			return Object{}, err
		}
	}
	return o, nil
}

// extentOf is homeExtent for an entry of a stored map.
func extentOf(e volumelog.Entry) (extent.Extent, error) {
	return homeExtent(e.Location, volumelog.Extent{Kind: e.Kind, LSN: e.LSN, Offset: e.Offset, Length: e.Length, BlockLength: e.BlockLength})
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
		return extent.Extent{}, fmt.Errorf("object %d/%d contains an invalid extent: %w: %w", loc.Epoch, loc.Seq, work.ErrDamaged, err)
	}
	return y, nil
}

// EntryOf is the inverse of homeExtent.
func EntryOf(x extent.Extent) volumelog.Entry {
	en := volumelog.Entry{LSN: x.LSN, Offset: x.Start * sectorBytes, Length: x.Sectors * sectorBytes}
	switch x.Kind {
	case extent.Data:
		en.Kind = volumelog.ExtentData
	case extent.Zero:
		en.Kind = volumelog.ExtentZero
		return en
	case extent.Same:
		en.Kind, en.BlockLength = volumelog.ExtentSame, uint32(x.Loc.Block)*sectorBytes
	}
	en.Location = volumelog.Location{Epoch: uint64(x.Loc.Epoch), Seq: x.Loc.Ref, HeaderBlocks: x.Loc.Header, Sector: x.Loc.Sector}
	return en
}

// PayloadOf returns the bytes of payload that an extent needs.
func PayloadOf(x *extent.Extent) int {
	switch x.Kind {
	case extent.Data:
		return int(x.Sectors) * sectorBytes
	case extent.Same:
		return int(x.Loc.Block) * sectorBytes
	}
	return 0
}

// ObjectOf returns the object that holds an extent of the home map.
func ObjectOf(x *extent.Extent) volumelog.Position {
	return volumelog.Position{Epoch: uint64(x.Loc.Epoch), Seq: x.Loc.Ref}
}

// FrameOf returns the location of the frame in which an extent of the home map begins.
func FrameOf(x *extent.Extent) volumelog.Location {
	return volumelog.Location{
		Epoch: uint64(x.Loc.Epoch), Seq: x.Loc.Ref, HeaderBlocks: x.Loc.Header,
		Sector: x.Loc.Sector - x.Loc.Sector%FrameSectors,
	}
}
