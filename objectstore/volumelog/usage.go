package volumelog

import (
	"context"
	"slices"

	"github.com/isergate/isergate/objectstore"
)

// objectUse is the payload that a map uses of one object, before compression. In a layer, 0 says that
// the map no longer uses the object.
type objectUse struct {
	Position
	bytes uint64
}

func sortedUse(live map[Position]uint64) []objectUse {
	list := make([]objectUse, 0, len(live))
	for p, bytes := range live {
		list = append(list, objectUse{p, bytes})
	}
	slices.SortFunc(list, func(a, b objectUse) int { return a.Compare(b.Position) })
	return list
}

// encodedUsage is valid usage parts without their envelopes. It takes about 4 bytes per object.
type encodedUsage [][]byte

func encodeObjectUse(list []objectUse) encodedUsage {
	return encodedUsage{slices.Clone(encodeUsage(list)[envelopeBytes:])}
}

func (u encodedUsage) decode() []objectUse { return u.within(Window{}) }

func (u encodedUsage) within(w Window) (list []objectUse) {
	for _, part := range u {
		var o objectUse
		for c := (cursor{b: part}); c.at < len(part); {
			if o = c.objectUse(o.Position); w.Has(o.Position) {
				list = append(list, o)
			}
		}
	}
	return list
}

func (u encodedUsage) size() (n int) {
	for _, part := range u {
		n += len(part)
	}
	return n
}

// usageChecker collects the usage parts of a map or a layer at a position.
type usageChecker struct {
	encodedUsage
	before, last Position
	layered      bool
}

// add takes the next part, given the bytes after its envelope.
func (u *usageChecker) add(p *PartRef, b []byte) error {
	c := cursor{b: b}
	var o objectUse
	for i := range p.Entries {
		if o = c.objectUse(o.Position); c.bad || o.bytes == 0 && !u.layered || !u.last.Before(o.Position) || !o.Before(u.before) {
			return corruptf("%s: entry %d is invalid", p.Key(), i)
		}
		u.last = o.Position
	}
	u.encodedUsage = append(u.encodedUsage, slices.Clone(b))
	return c.finish(p)
}

func (h *layerHead) readUsage(ctx context.Context, b objectstore.Bucket) (encodedUsage, error) {
	u := usageChecker{before: h.layer.Position, layered: true}
	err := h.eachPart(ctx, b, h.usage, magicUsage, func(p *PartRef, body []byte) error {
		if h.layer.summed() {
			var list []objectUse
			if err := h.layer.decodeUsage(p, body, func(o Position, u ObjectUsage) { list = append(list, objectUse{o, uint64(u.Bytes)}) }); err != nil {
				return err
			}
			body = encodeUsage(list)[envelopeBytes:]
		}
		return u.add(p, body)
	})
	return u.encodedUsage, err
}

// usageSource is something that holds usage: a layer, or else all of a manifest that has none.
type usageSource struct {
	layer Layer     // of a flat map, only what makes up the keys of its parts
	flat  *Manifest // without its table
}

// usageSources returns those of m, lowest first.
func usageSources(m *Manifest) (sources []usageSource) {
	if !m.Layered {
		flat := *m
		flat.Snapshots = nil
		return []usageSource{{Layer{Volume: m.Volume, Position: m.Position, Attempt: m.Attempt}, &flat}}
	}
	for _, l := range m.Layers {
		sources = append(sources, usageSource{layer: l})
	}
	return sources
}

func (s *usageSource) read(ctx context.Context, b objectstore.Bucket) (encodedUsage, error) {
	switch m := s.flat; {
	case m == nil:
		h, err := s.layer.readHead(ctx, b)
		if err != nil {
			return nil, err
		}
		return h.readUsage(ctx, b)
	case m.Format < Format3:
		live := map[Position]uint64{}
		err := ReadCheckpoint(ctx, b, m, func(e Entry) error {
			addUsage(live, &e)
			return nil
		})
		return encodeObjectUse(sortedUse(live)), err
	default:
		u := usageChecker{before: m.Position}
		err := readParts(ctx, b, m.Usage, magicUsage, u.add)
		return u.encodedUsage, err
	}
}

// ReadUsage returns the objects that m refers to, with the bytes of payload that it uses of each,
// before compression. In format 2 it has to read all entries.
func ReadUsage(ctx context.Context, b objectstore.Bucket, m *Manifest) (live map[Position]uint64, err error) {
	live = map[Position]uint64{}
	for _, s := range usageSources(m) {
		usage, err := s.read(ctx, b)
		if err != nil {
			return nil, err
		}
		for _, o := range usage.decode() {
			if live[o.Position] = o.bytes; o.bytes == 0 {
				delete(live, o.Position)
			}
		}
	}
	return live, nil
}

func readObjectUse(ctx context.Context, b objectstore.Bucket, m *Manifest) ([]objectUse, error) {
	live, err := ReadUsage(ctx, b, m)
	return sortedUse(live), err
}
