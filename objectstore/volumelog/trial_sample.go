package volumelog

import (
	"context"
	"math/rand/v2"
	"slices"
	"sort"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/layers"
)

const (
	trialSamples = 16
	trialParts   = 2 // of a layered map, from which the samples are drawn
)

// sampler follows some random sectors through a replay, without holding the map.
type sampler struct {
	random  *rand.Rand
	sectors []Entry // of one sector each
	offered uint64  // entries from which they were drawn
}

func (s *sampler) reset() { s.sectors, s.offered = nil, 0 }

func (s *sampler) sectorOf(e Entry) Entry {
	at := e.Offset + s.random.Uint64N(max(e.Length/sector, 1))*sector
	return e.Part(at, at+sector)
}

// offer is a step of reservoir sampling.
func (s *sampler) offer(e Entry) {
	if e.Kind == ExtentZero {
		return
	}
	if s.offered++; len(s.sectors) < trialSamples {
		s.sectors = append(s.sectors, s.sectorOf(e))
	} else if i := s.random.Uint64N(s.offered); i < trialSamples {
		s.sectors[i] = s.sectorOf(e)
	}
}

// apply replays an object.
func (s *sampler) apply(h *Header) {
	for i, x := range h.Extents {
		e := Entry{Kind: x.Kind, LSN: x.LSN, Offset: x.Offset, Length: x.Length, BlockLength: x.BlockLength, Location: h.Location(x)}
		for j, old := range s.sectors {
			if old.Offset < e.Offset || old.Offset >= e.End() {
				continue
			}
			if len(h.Sources) > 0 { // a relocation moves only what is still at its source
				source := e
				source.Location = h.Sources[i]
				if source.Part(old.Offset, old.End()) != old {
					continue
				}
			}
			s.sectors[j] = e.Part(old.Offset, old.End())
		}
		if len(h.Sources) == 0 {
			s.offer(e)
		}
	}
}

// drawFromLayers draws the sectors from a few parts of a map, and looks them up in the layers above.
func (s *sampler) drawFromLayers(ctx context.Context, b objectstore.Bucket, m *Manifest) error {
	heads, err := layers.ReadHeads(ctx, b, m.Layers)
	if err != nil {
		return err
	}
	var total uint64
	for _, l := range m.Layers {
		total += l.Entries
	}
	read := func(level, part int, visit func(Entry)) error {
		h := heads[level]
		return h.EachPart(ctx, b, h.Ranges[part:part+1], format.MagicRange, func(p *PartRef, body []byte) error {
			return format.DecodeRange(m, p, body, func(e Entry) error { visit(e); return nil })
		})
	}
	for i := 0; i < trialParts && total > 0; i++ {
		level := 0
		for n := s.random.Uint64N(total); n >= m.Layers[level].Entries; level++ {
			n -= m.Layers[level].Entries
		}
		drawn := sampler{random: s.random}
		if err := read(level, s.random.IntN(len(heads[level].Ranges)), drawn.offer); err != nil {
			return err
		}
		s.random.Shuffle(len(drawn.sectors), func(i, j int) { drawn.sectors[i], drawn.sectors[j] = drawn.sectors[j], drawn.sectors[i] })
		sectors := drawn.sectors[:min(len(drawn.sectors), trialSamples/trialParts)]
		cover := func(e Entry) {
			for j, old := range sectors {
				if e.Offset <= old.Offset && old.Offset < e.End() {
					sectors[j] = e.Part(old.Offset, old.End())
				}
			}
		}
		for level++; level < len(heads); level++ {
			for _, part := range partsWith(heads[level], sectors) {
				if err := read(level, part, cover); err != nil {
					return err
				}
			}
		}
		s.sectors = append(s.sectors, sectors...)
	}
	s.offered = max(m.Entries, uint64(len(s.sectors)))
	return nil
}

// partsWith returns the indexes of the ranges that include the start of any entry.
func partsWith(h *layers.LayerHead, entries []Entry) (parts []int) {
	for _, e := range entries {
		i := sort.Search(len(h.Ranges), func(i int) bool { return h.Ranges[i].End > e.Offset })
		if i < len(h.Ranges) && h.Ranges[i].Start <= e.Offset && !slices.Contains(parts, i) {
			parts = append(parts, i)
		}
	}
	return parts
}
