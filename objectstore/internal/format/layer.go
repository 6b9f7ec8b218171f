package format

import (
	"crypto/sha256"
	"math"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/internal/request"
)

// The encoding of layers. volumelog/doc.go draws it.
const (
	MagicLayer = "ISERGLAY"

	layerRefBytes  = 104
	LayerPartBytes = 60
	LayerCopies    = 2    // of each object, because many maps depend on it
	InlineEntries  = 1024 // a part with no more lies within the head
	MaxLayers      = 64
	inlineBytes    = 256 << 10 // bounds the inline parts of a head

	// maxSummedObjects holds an entry and a usage entry for each sector of a volume of 64 TiB.
	maxSummedObjects = 1 << 25
)

// Layer refers to a part of a map that manifests share: the entries and the usage that differ from
// those of the layers below it. It consists of a head, which is object 0, and the parts that the
// head lists.
type Layer struct {
	// Volume, Position and Attempt make up the keys of its objects. Volume may be an ancestor.
	Volume uuid.UUID
	Position
	Attempt uuid.UUID

	Objects uint32
	Entries uint64
	Bytes   uint64            // of one copy of all objects
	Sum     [sha256.Size]byte // of the head
}

func LayerKey(l *Layer, object uint32, replica int) string {
	return PartKey(l.Volume, l.Position, l.Attempt, int(object)*LayerCopies+replica)
}

// MaxPlainObjects is the size of the largest layer below format level 5. Its head fits into MaxHeader
// together with its inline parts. It is a variable for a test.
var MaxPlainObjects uint32 = (MaxHeader - inlineBytes) / LayerPartBytes

func (l *Layer) maxObjects() uint32 {
	if IsSummed(l) {
		return maxSummedObjects
	}
	return MaxHeader / LayerPartBytes
}

func HeadLimit(l *Layer) int { return max(MaxHeader, int(l.Objects)*LayerPartBytes+inlineBytes) }

// Keys returns the keys of both copies of the layer's objects.
func (l *Layer) Keys() (keys []string) {
	for object := range l.Objects {
		for replica := range LayerCopies {
			keys = append(keys, LayerKey(l, object, replica))
		}
	}
	return keys
}

func (m *Manifest) validateLayers() error {
	if !m.Layered && (len(m.Layers) > 0 || m.sums.Digest != 0 || m.Summed) || m.Layered && (m.Format != Format3 || len(m.refs()) > 0) || len(m.Layers) > MaxLayers {
		return Invalidf("manifest with %d layers and %d parts", len(m.Layers), len(m.refs()))
	}
	for _, l := range m.Layers {
		if l.Volume == uuid.Nil || m.Position.Before(l.Position) || l.Objects == 0 || l.Objects > l.maxObjects() || IsSummed(&l) && !m.Summed || l.Entries > l.Bytes || l.Bytes > MaxSize {
			return Invalidf("layer %s has %d entries in %d objects and %d bytes", LayerKey(&l, 0, 0), l.Entries, l.Objects, l.Bytes)
		}
	}
	return nil
}

func (l *Layer) appendTo(b []byte) []byte {
	b = le.AppendUint64(le.AppendUint64(append(b, l.Volume[:]...), l.Epoch), l.Seq)
	b = le.AppendUint64(append(b, l.Attempt[:]...), uint64(l.Objects))
	return append(le.AppendUint64(le.AppendUint64(b, l.Entries), l.Bytes), l.Sum[:]...)
}

func decodeLayerRef(b []byte) Layer {
	return Layer{
		Volume: uuid.UUID(b), Position: Position{le.Uint64(b[16:]), le.Uint64(b[24:])}, Attempt: uuid.UUID(b[32:]),
		Objects: uint32(min(le.Uint64(b[48:]), math.MaxUint32)), Entries: le.Uint64(b[56:]), Bytes: le.Uint64(b[64:]), Sum: [sha256.Size]byte(b[72:]),
	}
}

// LayerPart is a part of a layer. Its Index is the number of its object, and 0 if it is inline.
type LayerPart struct {
	PartRef
	Inline  []byte
	IsUsage bool
}

// Magic returns the magic of the part's envelope.
func (p *LayerPart) Magic() string {
	if p.IsUsage {
		return MagicUsage
	}
	return MagicRange
}

// EncodeLayerParts returns the head of a layer. The given number of ranges precede the usage parts.
func EncodeLayerParts(parts []LayerPart, ranges int) []byte {
	b := le.AppendUint32(le.AppendUint32(make([]byte, EnvelopeBytes), uint32(ranges)), uint32(len(parts)-ranges))
	for _, p := range parts {
		b = le.AppendUint32(le.AppendUint32(le.AppendUint32(b, p.Index), p.Bytes), p.Entries)
		b = append(le.AppendUint64(le.AppendUint64(b, p.Start), p.End), p.Sum[:]...)
		b = append(b, p.Inline...)
	}
	return SealEnvelope(b, MagicLayer, Format3)
}

// DecodeLayerParts decodes the head of l, given the bytes after its envelope.
func DecodeLayerParts(l Layer, b []byte) (all []LayerPart, _ error) {
	bad := request.Corruptf("%s is not a valid head of a layer", LayerKey(&l, 0, 0))
	if len(b) < 8 {
		return nil, bad
	}
	ranges, parts := uint64(le.Uint32(b)), uint64(le.Uint32(b))+uint64(le.Uint32(b[4:]))
	b = b[8:]
	var end, entries uint64
	for i := range parts {
		if len(b) < LayerPartBytes {
			return nil, bad
		}
		p := LayerPart{PartRef: PartRef{
			Volume: l.Volume, Position: l.Position, Attempt: l.Attempt, Index: le.Uint32(b), Bytes: le.Uint32(b[4:]), Entries: le.Uint32(b[8:]),
			Start: le.Uint64(b[12:]), End: le.Uint64(b[20:]), Sum: [sha256.Size]byte(b[28:]),
		}}
		b = b[LayerPartBytes:]
		if p.Index >= l.Objects || p.Bytes < EnvelopeBytes || p.Bytes > MaxPart || p.Entries > p.Bytes || p.Index == 0 && int(p.Bytes) > len(b) {
			return nil, bad
		}
		if p.Index == 0 {
			p.Inline, b = slices.Clone(b[:p.Bytes]), b[p.Bytes:]
		}
		if p.IsUsage = i >= ranges; !p.IsUsage {
			if p.Start < end || p.End <= p.Start {
				return nil, bad
			}
			end, entries = p.End, entries+uint64(p.Entries)
		}
		all = append(all, p)
	}
	if len(b) > 0 || entries != l.Entries {
		return nil, bad
	}
	return all, nil
}

// SummedVersion is the UUID version of a summed layer's attempt, so that its keys show its kind.
const SummedVersion = 8

func NewSummedAttempt() uuid.UUID {
	attempt := uuid.New()
	attempt[6] = SummedVersion<<4 | attempt[6]&0x0f
	return attempt
}

func IsSummed(l *Layer) bool { return l.Attempt.Version() == SummedVersion }
