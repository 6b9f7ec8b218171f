package home

import (
	"errors"
	"fmt"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// FrameSectors is the unit in which objects are fetched and verified.
const FrameSectors = volumelog.FramePayload / sectorBytes

const sectorBytes = work.SectorBytes

// Object is a data object of the log.
type Object homemap.Object

// NewObject checks the extents of a header and converts them.
func NewObject(h *volumelog.Header) (Object, error) {
	o, err := homemap.NewObject(h)
	return Object(o), asDamage(err)
}

// extentOf checks an entry of a stored map and converts it.
func extentOf(e volumelog.Entry) (extent.Extent, error) {
	x, err := homemap.ExtentOf(e)
	return x, asDamage(err)
}

// asDamage makes an invalid extent count as damage of the volume.
func asDamage(err error) error {
	if errors.Is(err, homemap.ErrInvalidExtent) {
		return fmt.Errorf("%w: %w", err, work.ErrDamaged)
	}
	return err
}

// EntryOf is the inverse of extentOf.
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
	en.Location = homemap.LocationOf(x)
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
