package extract

import (
	"errors"
	"slices"
	"testing"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const block = 4096

func blocks(kind volumelog.ExtentKind, lsn, first, n uint64) volumelog.Extent {
	return volumelog.Extent{Kind: kind, LSN: lsn, Offset: first * block, Length: n * block}
}

func object(seq uint64, extents ...volumelog.Extent) *volumelog.Header {
	return &volumelog.Header{Epoch: 1, Seq: seq, Extents: extents}
}

// Collection has copied four blocks, of which a host overwrites one and discards one before the upload.
func TestRelocationLosesToLaterWritesAndDiscards(t *testing.T) {
	written := blocks(volumelog.ExtentData, 1, 0, 4)
	first, relocation := object(1, written), object(3, written)
	relocation.Sources = []volumelog.Location{first.Location(written)}
	m := extent.NewMap()
	for _, h := range []*volumelog.Header{first, object(2, blocks(volumelog.ExtentData, 2, 1, 1), blocks(volumelog.ExtentZero, 3, 2, 1)), relocation} {
		if err := replayInto(m, nil).Apply(h); err != nil {
			t.Fatal(err)
		}
	}
	objects := make([]uint64, 4)
	for x := range m.Walk() {
		for at := x.Start; at < x.End(); at++ {
			objects[at*sector/block] = x.Loc.Ref
		}
	}
	if want := []uint64{3, 2, 0, 3}; !slices.Equal(objects, want) {
		t.Errorf("the blocks are in the objects %v, want %v", objects, want)
	}
}

func TestInvalidExtentIsCorruption(t *testing.T) {
	written := blocks(volumelog.ExtentData, 1, 0, 1)
	relocation := object(2, written)
	relocation.Sources = []volumelog.Location{{Epoch: 1 << 32, Seq: 1, HeaderBlocks: 1}}
	for _, h := range []*volumelog.Header{object(1, blocks(volumelog.ExtentData, 1, 0, 0)), relocation} {
		if err := replayInto(extent.NewMap(), nil).Apply(h); !errors.Is(err, objectstore.ErrCorrupt) {
			t.Errorf("object %d: %v", h.Seq, err)
		}
	}
}
