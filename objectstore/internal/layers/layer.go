package layers

import (
	"context"
	"crypto/sha256"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// MaxPlainEntries is about how many entries a map can have below format level 5.
const MaxPlainEntries uint64 = format.MaxHeader / format.LayerPartBytes * RangeEntries

// ErrMapTooLarge means that a map has more than about MaxPlainEntries entries, and is not summed.
var ErrMapTooLarge = errors.New("the volume has too many extents for format level 4: finalize the upgrade")

// LayerPart is a part with its place in a node's file.
type LayerPart struct {
	format.LayerPart
	slotAt int64 // in a node's file of the layer, unless it is inline
	scale  layerScale
}

// ref returns the reference to the part's first copy.
func (p *LayerPart) ref() *PartRef {
	ref := p.PartRef
	ref.Index *= format.LayerCopies
	return &ref
}

// LayerHead lists the parts of a layer.
type LayerHead struct {
	Layer         Layer
	Ranges, usage []LayerPart
	slotsBytes    int64 // of the parts that are not inline
	scale         layerScale
}

// add appends a part, and gives it its place in a node's file.
func (h *LayerHead) add(p *LayerPart) {
	if p.scale = h.scale; p.Index > 0 {
		p.slotAt = h.slotsBytes
		h.slotsBytes += int64(p.slotBytes())
	}
	if p.IsUsage {
		h.usage = append(h.usage, *p)
	} else {
		h.Ranges = append(h.Ranges, *p)
	}
}

func (h *LayerHead) Encode() []byte { return format.EncodeLayerParts(h.parts(), len(h.Ranges)) }

func (h *LayerHead) parts() (parts []format.LayerPart) {
	for _, p := range slices.Concat(h.Ranges, h.usage) {
		parts = append(parts, p.LayerPart)
	}
	return parts
}

// DecodeLayerHead decodes the head of l, given the bytes after its envelope.
func DecodeLayerHead(l Layer, b []byte) (*LayerHead, error) {
	parts, err := format.DecodeLayerParts(l, b)
	if err != nil {
		return nil, err
	}
	h := &LayerHead{Layer: l}
	for _, p := range parts {
		h.add(&LayerPart{LayerPart: p})
	}
	return h, nil
}

func ReadHead(ctx context.Context, l Layer, b objectstore.Bucket) (*LayerHead, error) {
	body, err := format.ReadLayerObject(ctx, &l, b, 0, format.MagicLayer, l.Sum)
	if err != nil {
		return nil, err
	}
	return DecodeLayerHead(l, body[format.EnvelopeBytes:])
}

func ReadHeads(ctx context.Context, b objectstore.Bucket, layers []Layer) ([]*LayerHead, error) {
	heads := make([]*LayerHead, len(layers))
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(request.PartWindow)
	for i, l := range layers {
		reads.Go(func() (err error) {
			heads[i], err = ReadHead(ctx, l, b)
			return err
		})
	}
	return heads, reads.Wait()
}

// EachPart calls visit with some of the head's parts, in order and without their envelopes.
func (h *LayerHead) EachPart(ctx context.Context, b objectstore.Bucket, parts []LayerPart, magic string, visit func(*PartRef, []byte) error) error {
	return request.ReadAhead(ctx, len(parts), func(ctx context.Context, i int) ([]byte, error) {
		if parts[i].Index == 0 {
			return parts[i].Inline, nil
		}
		return format.ReadLayerObject(ctx, &h.Layer, b, parts[i].Index, magic, parts[i].Sum)
	}, func(i int, body []byte) error {
		return visit(parts[i].ref(), body[format.EnvelopeBytes:])
	})
}

// LayerEntries yields top over some layers of m. top may be nil unless there are none.
func LayerEntries(ctx context.Context, b objectstore.Bucket, m *Manifest, heads []*LayerHead, top EntrySeq) EntrySeq {
	for _, h := range slices.Backward(heads) {
		entries := EntriesFrom(func(visit func(Entry) error) error {
			var end uint64
			return h.EachPart(ctx, b, h.Ranges, format.MagicRange, func(p *PartRef, body []byte) error {
				return format.DecodeRange(m, p, body, func(e Entry) error {
					if e.Offset < end {
						return request.Corruptf("%s: entries overlap", p.Key())
					}
					end = e.End()
					return visit(e)
				})
			})
		})
		if top != nil {
			entries = Overlay(entries, top)
		}
		top = entries
	}
	return top
}

// ReadLayered is ReadCheckpoint for a layered manifest. It holds the last entry back until it has
// checked the digest, so a caller that counts entries never sees a wrong map complete.
func ReadLayered(ctx context.Context, b objectstore.Bucket, m *Manifest, yield func(Entry) error) error {
	heads, err := ReadHeads(ctx, b, m.Layers)
	if err != nil {
		return err
	}
	sums := newSummary()
	var last Entry
	var n uint64
	if len(heads) > 0 {
		for e, err := range Joined(LayerEntries(ctx, b, m, heads, nil), true) {
			if err != nil {
				return err
			}
			if m.Summed {
				sums.count(&e, 1)
			} else {
				sums.digest.Add(&e)
			}
			if n++; n >= m.Entries {
				last = e
			} else if err := yield(e); err != nil {
				return err
			}
		}
	}
	if n != m.Entries || sums.digest != format.SumsOf(m).Digest {
		return request.Corruptf("the layers of %s do not add up to its map", m.Key())
	}
	if m.Summed {
		if err := sums.verify(ctx, b, m, heads); err != nil {
			return err
		}
	}
	if n == 0 {
		return nil
	}
	return yield(last)
}

func headFrom(ctx context.Context, l *Layer, read format.ObjectReader) (*LayerHead, error) {
	body, err := read(ctx, 0, format.MagicLayer, l.Sum)
	if err != nil {
		return nil, err
	}
	return DecodeLayerHead(*l, body[format.EnvelopeBytes:])
}

// eachObject reads the parts that are not inline, and calls visit for them, in parallel.
func (h *LayerHead) eachObject(ctx context.Context, read format.ObjectReader, visit func(p *LayerPart, body []byte) error) error {
	placed := slices.Concat(h.Ranges, h.usage)
	return format.ReadLayerParts(ctx, h.parts(), read, func(i int, body []byte) error { return visit(&placed[i], body) })
}

// layerWriter uploads the objects of a new layer.
type layerWriter struct {
	LayerHead
	b    objectstore.Bucket
	Puts *errgroup.Group
	ctx  context.Context // ends when a put fails

	stored func(p *LayerPart, body []byte) // gets each part that is not inline; may be nil
}

func NewLayerWriter(ctx context.Context, b objectstore.Bucket, m *Manifest) *layerWriter {
	w := &layerWriter{b: b, LayerHead: LayerHead{Layer: Layer{Volume: m.Volume, Position: m.Position, Attempt: m.Attempt, Objects: 1}}}
	w.Puts, w.ctx = errgroup.WithContext(ctx)
	w.Puts.SetLimit(request.PartWindow)
	return w
}

func (w *layerWriter) put(object uint32, body []byte) {
	w.Layer.Bytes += uint64(len(body))
	for replica := range format.LayerCopies {
		key := format.LayerKey(&w.Layer, object, replica)
		w.Puts.Go(func() error {
			if err := request.PutOnce(w.ctx, w.b, key, body); err != nil {
				return request.About("put", key, err)
			}
			return nil
		})
	}
}

// addPart completes p, which has only its range and kind, and stores it.
func (w *layerWriter) addPart(part format.LayerPart, body []byte, entries int) {
	p := LayerPart{LayerPart: part}
	p.Volume, p.Position, p.Attempt = w.Layer.Volume, w.Layer.Position, w.Layer.Attempt
	p.Bytes, p.Entries, p.Sum = uint32(len(body)), uint32(entries), sha256.Sum256(body)
	switch {
	case entries <= w.scale.inlineEntries():
		p.Inline = body
	case !format.IsSummed(&w.Layer) && w.Layer.Objects >= format.MaxPlainObjects:
		w.Puts.Go(func() error { return ErrMapTooLarge })
		return
	default:
		p.Index = w.Layer.Objects
		w.Layer.Objects++
		w.put(p.Index, body)
	}
	if w.add(&p); p.Index > 0 && w.stored != nil {
		w.stored(&p, body)
	}
}

func (w *layerWriter) AddEntries(entries EntrySeq) error {
	return InChunks(w.ctx, entries, w.scale.rangeEntries(), func(chunk []Entry) {
		w.addPart(format.LayerPart{PartRef: PartRef{Start: chunk[0].Offset, End: chunk[len(chunk)-1].End()}}, format.EncodeRange(chunk), len(chunk))
		w.Layer.Entries += uint64(len(chunk))
	})
}

// Finish stores the usage and the head, and reports whether the layer has any content.
func (w *layerWriter) Finish(usage []format.ObjectUse) bool {
	for chunk := range slices.Chunk(usage, UsageEntries) {
		w.addPart(format.LayerPart{IsUsage: true}, format.EncodeUsage(chunk), len(chunk))
	}
	if len(w.Ranges)+len(w.usage) == 0 {
		return false
	}
	head := w.Encode()
	w.Layer.Sum = sha256.Sum256(head)
	w.put(0, head)
	return true
}

const (
	RangeEntries = 16384  // in a map part
	UsageEntries = 131072 // in a usage part
)

// InChunks calls store with the entries of each map part.
func InChunks(ctx context.Context, entries EntrySeq, size int, store func([]Entry)) error {
	var pending []Entry
	for e, err := range entries {
		if err == nil && len(pending) == size {
			if err = ctx.Err(); err == nil {
				store(pending)
			}
			pending = pending[:0]
		}
		if err != nil {
			return err
		}
		pending = append(pending, e)
	}
	if len(pending) > 0 {
		store(pending)
	}
	return nil
}

// Abandon deletes the parts of a map that will get no manifest. Otherwise the retries in a full
// store would take all room that is freed. Collection deletes what is left after an error.
func Abandon(ctx context.Context, b objectstore.Bucket, keys []string) {
	for batch := range slices.Chunk(keys, request.ListMax) {
		_ = b.Delete(ctx, batch...)
	}
}
