package layers

import (
	"context"
	"encoding/binary"
	"maps"
	"math"
	"slices"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// summedUsageEntries is the size of a usage part in a summed layer. A small change reads one.
const summedUsageEntries = 8192

// ObjectUsage is what a map uses of one data object.
type ObjectUsage struct {
	Bytes      int64 // of payload, before compression
	Extents    int
	Newest     uint64 // no extent has a higher LSN
	Compressed bool
}

func (u ObjectUsage) plus(v ObjectUsage) ObjectUsage {
	return ObjectUsage{u.Bytes + v.Bytes, u.Extents + v.Extents, max(u.Newest, v.Newest), u.Compressed || v.Compressed}
}

func (u ObjectUsage) valid() bool {
	return u.Extents >= 0 && u.Bytes >= int64(u.Extents)*format.Sector && (u.Extents == 0) == (u.Bytes == 0)
}

// summary holds sums over the entries of a map, or the difference between those of two maps.
type summary struct {
	entries, bytes int64
	digest         format.MapDigest
	objects        map[Position]ObjectUsage
}

func newSummary() *summary { return &summary{objects: map[Position]ObjectUsage{}} }

// count adds an entry, or removes it if sign is -1.
func (s *summary) count(e *Entry, sign int64) {
	p, bytes := e.Location.Position(), sign*int64(format.PayloadBytes(e.Kind, e.Length, e.BlockLength))
	s.entries, s.bytes, s.digest = s.entries+sign, s.bytes+bytes, s.digest+format.MapDigest(sign)*digestTerm(e)
	s.objects[p] = s.objects[p].plus(ObjectUsage{bytes, int(sign), e.LSN, e.Location.Compressed()})
}

// digestTerm is an entry's share of a summed digest. The terms of its pieces add up to it.
func digestTerm(e *Entry) format.MapDigest {
	origin := *e
	if e.Kind == format.ExtentData {
		origin.Location.Sector -= uint32(e.Offset / format.Sector)
	}
	origin.Offset, origin.Length = 0, 0
	var d format.MapDigest
	d.Add(&origin)
	return format.MapDigest(mix(uint64(d)+e.End()) - mix(uint64(d)+e.Offset))
}

// mix is the finalizer of SplitMix64.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// counter counts ascending entries, after joining those that continue each other.
type counter struct {
	*summary
	sign int64
	run  Entry
}

func (c *counter) add(e Entry) error {
	switch {
	case e.Kind == format.ExtentZero:
	case format.ContinuedBy(&c.run, &e):
		c.run.Length += e.Length
	default:
		c.flush()
		c.run = e
	}
	return nil
}

func (c *counter) flush() {
	if c.run.Length > 0 {
		c.count(&c.run, c.sign)
	}
	c.run = Entry{}
}

// verify compares a recount of m's entries with the sums and the usage that m states.
func (s *summary) verify(ctx context.Context, b objectstore.Bucket, m *Manifest, heads []*LayerHead) error {
	stated := map[Position]ObjectUsage{}
	for _, h := range heads {
		err := h.EachPart(ctx, b, h.usage, format.MagicUsage, func(p *PartRef, body []byte) error {
			return decodeLayerUsage(&h.Layer, p, body, func(o Position, u ObjectUsage) { stated[o] = u })
		})
		if err != nil {
			return err
		}
	}
	maps.DeleteFunc(stated, func(_ Position, u ObjectUsage) bool { return u.Bytes == 0 })
	return s.matches(m, stated)
}

// matches is verify for usage that was read already, and has only the objects in use.
func (s *summary) matches(m *Manifest, stated map[Position]ObjectUsage) error {
	if uint64(s.bytes) != m.LiveBytes || !maps.EqualFunc(stated, s.objects, func(a, b ObjectUsage) bool { return a.Bytes == b.Bytes && a.Extents == b.Extents }) {
		return request.Corruptf("the usage in the layers of %s does not match its map", m.Key())
	}
	return nil
}

// AddSummedUsage stores the usage of a summed layer.
func (w *layerWriter) AddSummedUsage(usage map[Position]ObjectUsage) {
	for chunk := range slices.Chunk(slices.SortedFunc(maps.Keys(usage), Position.Compare), summedUsageEntries) {
		w.addPart(format.LayerPart{PartRef: PartRef{Start: chunk[0].Epoch, End: chunk[0].Seq}, IsUsage: true}, encodeSummedUsage(chunk, usage), len(chunk))
	}
}

func encodeSummedUsage(objects []Position, usage map[Position]ObjectUsage) []byte {
	b := make([]byte, format.EnvelopeBytes)
	var last Position
	var newest uint64
	for _, p := range objects {
		u := usage[p]
		extents := uint64(u.Extents) << 1
		if u.Compressed {
			extents |= 1
		}
		for _, v := range [...]uint64{format.Zigzag(p.Epoch - last.Epoch), format.Zigzag(p.Seq - last.Seq), uint64(u.Bytes) / format.Sector, extents, format.Zigzag(u.Newest - newest)} {
			b = binary.AppendUvarint(b, v)
		}
		last, newest = p, u.Newest
	}
	return format.SealEnvelope(b, format.MagicUsage, format.Format3)
}

// decodeLayerUsage visits the entries of a usage part, given the bytes after its envelope. They have only
// Bytes unless the layer is summed.
func decodeLayerUsage(l *Layer, p *PartRef, b []byte, visit func(Position, ObjectUsage)) error {
	c := format.Cursor{Bytes: b}
	var last Position
	var u ObjectUsage
	for i := range p.Entries {
		o := c.ObjectUse(last)
		if u.Bytes = int64(o.Bytes); format.IsSummed(l) {
			extents := c.Uvarint(math.MaxInt)
			u.Extents, u.Compressed, u.Newest = int(extents>>1), extents&1 != 0, u.Newest+c.Difference()
			c.Bad = c.Bad || !u.valid() || i == 0 && o.Position != Position{Epoch: p.Start, Seq: p.End}
		}
		if c.Bad || !last.Before(o.Position) || !o.Before(l.Position) {
			return request.Corruptf("%s: entry %d is invalid", p.Key(), i)
		}
		last = o.Position
		visit(last, u)
	}
	return c.Finish(p)
}

// usageWindow returns the objects that usage part i may list.
func (h *LayerHead) usageWindow(i int) format.Window {
	w := format.Window{To: h.Layer.Position}
	if format.IsSummed(&h.Layer) {
		if w.From = (Position{Epoch: h.usage[i].Start, Seq: h.usage[i].End}); i+1 < len(h.usage) {
			w.To = Position{Epoch: h.usage[i+1].Start, Seq: h.usage[i+1].End}
		}
	}
	return w
}
