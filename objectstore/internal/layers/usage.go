package layers

import (
	"context"
	"slices"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/request"
)

func SortedUse(live map[Position]uint64) []format.ObjectUse {
	list := make([]format.ObjectUse, 0, len(live))
	for p, bytes := range live {
		list = append(list, format.ObjectUse{Position: p, Bytes: bytes})
	}
	slices.SortFunc(list, func(a, b format.ObjectUse) int { return a.Compare(b.Position) })
	return list
}

// EncodedUsage is valid usage parts without their envelopes. It takes about 4 bytes per object.
type EncodedUsage [][]byte

func EncodeObjectUse(list []format.ObjectUse) EncodedUsage {
	return EncodedUsage{slices.Clone(format.EncodeUsage(list)[format.EnvelopeBytes:])}
}

func (u EncodedUsage) Decode() []format.ObjectUse { return u.Within(format.Window{}) }

func (u EncodedUsage) Within(w format.Window) (list []format.ObjectUse) {
	for _, part := range u {
		var o format.ObjectUse
		for c := (format.Cursor{Bytes: part}); c.At < len(part); {
			if o = c.ObjectUse(o.Position); w.Has(o.Position) {
				list = append(list, o)
			}
		}
	}
	return list
}

func (u EncodedUsage) Size() (n int) {
	for _, part := range u {
		n += len(part)
	}
	return n
}

// UsageChecker collects the usage parts of a map or a layer at a position.
type UsageChecker struct {
	EncodedUsage
	Before, last Position
	layered      bool
}

// Add takes the next part, given the bytes after its envelope.
func (u *UsageChecker) Add(p *PartRef, b []byte) error {
	c := format.Cursor{Bytes: b}
	var o format.ObjectUse
	for i := range p.Entries {
		if o = c.ObjectUse(o.Position); c.Bad || o.Bytes == 0 && !u.layered || !u.last.Before(o.Position) || !o.Before(u.Before) {
			return request.Corruptf("%s: entry %d is invalid", p.Key(), i)
		}
		u.last = o.Position
	}
	u.EncodedUsage = append(u.EncodedUsage, slices.Clone(b))
	return c.Finish(p)
}

func (h *LayerHead) ReadUsage(ctx context.Context, b objectstore.Bucket) (EncodedUsage, error) {
	u := UsageChecker{Before: h.Layer.Position, layered: true}
	err := h.EachPart(ctx, b, h.usage, format.MagicUsage, func(p *PartRef, body []byte) error {
		if format.IsSummed(&h.Layer) {
			var list []format.ObjectUse
			if err := decodeLayerUsage(&h.Layer, p, body, func(o Position, u ObjectUsage) {
				list = append(list, format.ObjectUse{Position: o, Bytes: uint64(u.Bytes)})
			}); err != nil {
				return err
			}
			body = format.EncodeUsage(list)[format.EnvelopeBytes:]
		}
		return u.Add(p, body)
	})
	return u.EncodedUsage, err
}

// UsageSource is something that holds usage: a layer, or else all of a manifest that has none.
type UsageSource struct {
	Layer Layer     // of a flat map, only what makes up the keys of its parts
	Flat  *Manifest // without its table
}

// UsageSources returns those of m, lowest first.
func UsageSources(m *Manifest) (sources []UsageSource) {
	if !m.Layered {
		flat := *m
		flat.Snapshots = nil
		return []UsageSource{{Layer{Volume: m.Volume, Position: m.Position, Attempt: m.Attempt}, &flat}}
	}
	for _, l := range m.Layers {
		sources = append(sources, UsageSource{Layer: l})
	}
	return sources
}

func (s *UsageSource) Read(ctx context.Context, b objectstore.Bucket) (EncodedUsage, error) {
	switch m := s.Flat; {
	case m == nil:
		h, err := ReadHead(ctx, s.Layer, b)
		if err != nil {
			return nil, err
		}
		return h.ReadUsage(ctx, b)
	case m.Format < format.Format3:
		live := map[Position]uint64{}
		err := ReadCheckpoint(ctx, b, m, func(e Entry) error {
			AddUsage(live, &e)
			return nil
		})
		return EncodeObjectUse(SortedUse(live)), err
	default:
		u := UsageChecker{Before: m.Position}
		err := readParts(ctx, b, m.Usage, format.MagicUsage, u.Add)
		return u.EncodedUsage, err
	}
}

// ReadUsage returns the objects that m refers to, with the bytes of payload that it uses of each,
// before compression. In format 2 it has to read all entries.
func ReadUsage(ctx context.Context, b objectstore.Bucket, m *Manifest) (live map[Position]uint64, err error) {
	live = map[Position]uint64{}
	for _, s := range UsageSources(m) {
		usage, err := s.Read(ctx, b)
		if err != nil {
			return nil, err
		}
		for _, o := range usage.Decode() {
			if live[o.Position] = o.Bytes; o.Bytes == 0 {
				delete(live, o.Position)
			}
		}
	}
	return live, nil
}

func ReadObjectUse(ctx context.Context, b objectstore.Bucket, m *Manifest) ([]format.ObjectUse, error) {
	live, err := ReadUsage(ctx, b, m)
	return SortedUse(live), err
}

// AddUsage counts the payload that e refers to, and returns its size.
func AddUsage(live map[Position]uint64, e *Entry) uint64 {
	n := format.PayloadBytes(e.Kind, e.Length, e.BlockLength)
	if n > 0 {
		live[e.Location.Position()] += n
	}
	return n
}
