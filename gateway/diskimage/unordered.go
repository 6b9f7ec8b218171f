package diskimage

import (
	"context"
	"encoding/binary"
	"io"
)

// Unordered is the format of WriteUnordered. It is a sparse stream with another magic, whose chunks
// are those of Pieces.
const Unordered = "unordered"

const unorderedMagic = "ISERGIU1"

// Pieces is a disk whose data comes in any order.
type Pieces struct {
	Size int64
	// Each calls emit for chunks of any alignment, which may overlap and must not be kept. A chunk
	// without data says that all data before its offset has come. The rest of the disk is zero.
	Each func(ctx context.Context, emit func(Chunk) error) error
}

// WriteUnordered writes a disk as a stream, which ends with a chunk without data at the disk's size.
func WriteUnordered(ctx context.Context, w io.Writer, p Pieces) error {
	if _, err := w.Write(binary.BigEndian.AppendUint64([]byte(unorderedMagic), uint64(p.Size))); err != nil {
		return err
	}
	err := p.Each(ctx, func(c Chunk) error {
		if c.Offset >= p.Size {
			return nil
		}
		return WriteChunk(w, c)
	})
	if err != nil {
		_ = WriteChunk(w, Chunk{failure, []byte(err.Error())}) // without it the receiver sees a truncated stream
		return err
	}
	return WriteChunk(w, Chunk{Offset: p.Size})
}

// ReadUnordered returns the disk in a stream of WriteUnordered.
func ReadUnordered(r io.Reader) (Pieces, error) {
	head, err := read(r, 16)
	if err != nil {
		return Pieces{}, err
	}
	size := int64(binary.BigEndian.Uint64(head[8:]))
	if string(head[:8]) != unorderedMagic || size < 0 {
		return Pieces{}, invalidf("not an unordered stream")
	}
	return Pieces{size, func(ctx context.Context, emit func(Chunk) error) error {
		for ctx.Err() == nil {
			c, err := ReadChunk(r)
			if err != nil {
				return err
			}
			if c.Offset < 0 || c.Offset > size-int64(len(c.Data)) {
				return invalidf("misplaced chunk of %d bytes at offset %d", len(c.Data), c.Offset)
			}
			if err := emit(c); err != nil || c.Offset == size {
				return err
			}
		}
		return context.Cause(ctx)
	}}, nil
}

// WithProgress returns the same disk, and reports an estimate of how much of it has come.
func (p Pieces) WithProgress(report func(bytes int64)) Pieces {
	return Pieces{p.Size, func(ctx context.Context, emit func(Chunk) error) error {
		var done int64
		return p.Each(ctx, func(c Chunk) error {
			if done = min(done+int64(len(c.Data)), p.Size); len(c.Data) == 0 {
				done = max(done, c.Offset)
			}
			report(done)
			return emit(c)
		})
	}}
}

// WriteFile is like the function WriteFile.
func (p Pieces) WriteFile(ctx context.Context, path string) error {
	return replaceImage(path, p.Size, func(f imageFile) error {
		return p.Each(ctx, func(c Chunk) error { return c.writeTo(f) })
	})
}
