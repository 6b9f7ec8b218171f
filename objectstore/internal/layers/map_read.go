package layers

import (
	"cmp"
	"context"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// readParts calls visit with each part, in order and without its envelope.
func readParts(ctx context.Context, b objectstore.Bucket, parts []PartRef, magic string, visit func(*PartRef, []byte) error) error {
	return request.ReadAhead(ctx, len(parts), func(ctx context.Context, i int) ([]byte, error) {
		return format.ReadSummed(ctx, b, parts[i].Key(), magic, format.MaxPart, parts[i].Sum)
	}, func(i int, body []byte) error { return visit(&parts[i], body[format.EnvelopeBytes:]) })
}

// ReadInParallel is ReadCheckpoint that decodes in a goroutine of its own, which takes about as long as
// to load the entries into a map.
func ReadInParallel(ctx context.Context, b objectstore.Bucket, m *Manifest, yield func(Entry) error) (err error) {
	const chunks, chunkEntries = 4, 2048
	if m.Entries <= RangeEntries {
		return ReadCheckpoint(ctx, b, m, yield)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	full, free := make(chan []Entry, chunks), make(chan []Entry, chunks)
	for range chunks {
		free <- make([]Entry, 0, chunkEntries)
	}
	var readErr error
	go func() {
		defer close(full)
		chunk := <-free
		readErr = ReadCheckpoint(ctx, b, m, func(e Entry) error {
			if chunk = append(chunk, e); len(chunk) < chunkEntries {
				return nil
			}
			full <- chunk
			chunk = <-free
			return ctx.Err()
		})
		full <- chunk
	}()
	for chunk := range full {
		for i := 0; i < len(chunk) && err == nil; i++ {
			if err = yield(chunk[i]); err != nil {
				cancel()
			}
		}
		free <- chunk[:0]
	}
	return cmp.Or(err, readErr)
}

// ReadCheckpoint yields the entries of m in ascending order of offset, each verified.
// Errors of yield are returned as they are. A part that is not there is
// objectstore.ErrNotFound: the checkpoint was deleted, because there are newer ones.
func ReadCheckpoint(ctx context.Context, b objectstore.Bucket, m *Manifest, yield func(Entry) error) error {
	if m.Layered {
		return ReadLayered(ctx, b, m, yield)
	}
	if m.Format >= format.Format3 {
		return readParts(ctx, b, m.Ranges, format.MagicRange, func(p *PartRef, body []byte) error { return format.DecodeRange(m, p, body, yield) })
	}
	var end uint64
	for n := range m.Parts {
		body, err := format.ReadPart(ctx, b, format.PartKey(m.Volume, m.Position, m.Attempt, n), format.MagicPart, format.MaxPart)
		if err != nil {
			return err
		}
		if end, err = format.DecodePart(m, n, body, end, yield); err != nil {
			return err
		}
	}
	return nil
}
