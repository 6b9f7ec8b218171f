package layers

import (
	"maps"
	"math"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/internal/format"
)

func TestMergesCostWhatChanged(t *testing.T) {
	const maps, change = 10_000, 1 << 20
	own := uuid.UUID{1}
	m := &Manifest{Layers: []Layer{{Bytes: 1 << 40}, {Bytes: 1 << 40}}} // the parent's, which it had yet to merge
	var written uint64
	for range maps {
		keep, next := UnmergedLayers(m, own, 0, math.MaxUint64), Layer{Volume: own, Bytes: change}
		for _, l := range m.Layers[keep:] {
			next.Bytes += l.Bytes
		}
		if m.Layers, written = append(m.Layers[:keep], next), written+next.Bytes; len(m.Layers) > 20 {
			t.Fatalf("%d layers", len(m.Layers))
		}
	}
	if times := float64(written) / (maps * change); times > math.Log2(maps) {
		t.Errorf("each change was written %.1f times", times)
	}
}

// Whatever a slot accepts, a lookup must return as the plain decoder does.
func FuzzSlot(f *testing.F) {
	var entries []Entry
	for i := range uint64(300) {
		entries = append(entries, Entry{Kind: format.ExtentData, LSN: i, Offset: 2 * i * format.Sector, Length: format.Sector, Location: format.Location{Epoch: 1, Seq: 1 + i%7, HeaderBlocks: 1}})
	}
	f.Add(format.EncodeRange(entries)[format.EnvelopeBytes:], uint16(len(entries)), entries[len(entries)-1].End())
	f.Fuzz(func(t *testing.T, b []byte, n uint16, end uint64) {
		m := &Manifest{Position: Position{Epoch: 9, Seq: 9}, LSN: 1 << 40, Attributes: format.Attributes{SizeBytes: 1 << 40}, Layers: make([]Layer, 1)}
		p := LayerPart{LayerPart: format.LayerPart{PartRef: PartRef{Bytes: uint32(format.EnvelopeBytes + len(b)), Entries: uint32(n), End: end}, Inline: append(make([]byte, format.EnvelopeBytes), b...)}}
		slot, err := p.newSlot(m, p.Inline)
		if err != nil {
			return
		}
		s := NewLayerStore(nil, 1<<20).Open(nil, m)
		s.layers[0].head.Store(&LayerHead{Ranges: []LayerPart{p}})
		var want, got []Entry
		noError(t, format.DecodeRange(m, &p.PartRef, b, func(e Entry) error { want = append(want, e); return nil }))
		noError(t, s.Lookup(ctx, 0, format.MaxSize, false, func(e Entry) error { got = append(got, e); return nil }))
		if len(slot) != p.slotBytes() || !slices.Equal(got, slices.DeleteFunc(want, func(e Entry) bool { return e.Kind == format.ExtentZero })) {
			t.Errorf("a slot of %d bytes has %v instead of %v", len(slot), got, want)
		}
	})
}

func FuzzSummedUsage(f *testing.F) {
	usage := map[Position]ObjectUsage{{Epoch: 1, Seq: 1}: {4096, 2, 7, true}, {Epoch: 2, Seq: 5}: {}}
	f.Add(encodeSummedUsage([]Position{{Epoch: 1, Seq: 1}, {Epoch: 2, Seq: 5}}, usage)[format.EnvelopeBytes:], uint16(2))
	f.Fuzz(func(t *testing.T, b []byte, n uint16) {
		l, p := Layer{Position: Position{Epoch: 9, Seq: 9}, Attempt: format.NewSummedAttempt()}, &PartRef{Entries: uint32(n), Start: 1, End: 1}
		first, again := map[Position]ObjectUsage{}, map[Position]ObjectUsage{}
		if decodeLayerUsage(&l, p, b, func(o Position, u ObjectUsage) { first[o] = u }) != nil {
			return
		}
		b = encodeSummedUsage(slices.SortedFunc(maps.Keys(first), Position.Compare), first)[format.EnvelopeBytes:]
		if err := decodeLayerUsage(&l, p, b, func(o Position, u ObjectUsage) { again[o] = u }); err != nil || !maps.Equal(first, again) {
			t.Errorf("%v reads back as %v: %v", first, again, err)
		}
	})
}
