package diskimage

import (
	"context"
	"io"
)

// Incremental is the format of WriteChanges. After its header, it has the chunks of a sparse stream
// in any order, and ends with a chunk without data at the disk's size.
//
//	"ISERGIC1" | size: 8 | bytes of data: 8 | { offset: 8 | length: 4 | data }
//
// A chunk at offset -3 holds the offset and the length, 8 bytes each, of a range that has become
// zero. All ranges are whole sectors.
const Incremental = "incremental"

const (
	changesMagic = "ISERGIC1"
	zeroRange    = -3
)

// Changes is the difference between a disk and an earlier state of it.
type Changes struct {
	Size      int64 // of the disk
	DataBytes int64 // of the changes that are not zeros
	// Each calls emit for every change, in any order. Changes that overlap have the same content,
	// unless the range is emitted as zeros in between. The later change then counts.
	Each func(ctx context.Context, emit func(Change) error) error
}

// Change is a range of whole sectors with new content. Its data must not be kept.
type Change struct {
	Offset, Length int64
	Data           []byte // Length bytes, at most MaxChunk; nil for zeros
}

// WithProgress returns the same changes, and reports how many of DataBytes have come.
func (c Changes) WithProgress(report func(bytes int64)) Changes {
	return Changes{c.Size, c.DataBytes, func(ctx context.Context, emit func(Change) error) error {
		var done int64
		return c.Each(ctx, func(x Change) error {
			done = min(done+int64(len(x.Data)), c.DataBytes)
			report(done)
			return emit(x)
		})
	}}
}

// WriteFile is like the function WriteFile, for the changes to an empty disk.
func (c Changes) WriteFile(ctx context.Context, path string) error {
	return replaceImage(path, c.Size, func(f imageFile) error { return c.writeTo(ctx, f) })
}

// WriteFullQcow2 is Pieces.WriteQcow2 for the changes to an empty disk.
func (c Changes) WriteFullQcow2(ctx context.Context, path string, origin Origin) error {
	return writeQcow2(ctx, path, c.Size, origin, nil, func(w *qcow2Writer) error { return c.writeTo(ctx, w) })
}

func (c Changes) writeTo(ctx context.Context, f io.WriterAt) error {
	return c.Each(ctx, func(x Change) error {
		if x.Data != nil {
			return Chunk{x.Offset, x.Data}.writeTo(f)
		}
		for off, end := x.Offset, x.Offset+x.Length; off < end && ctx.Err() == nil; off += MaxChunk {
			if _, err := f.WriteAt(zeros[:min(end-off, MaxChunk)], off); err != nil {
				return err
			}
		}
		return ctx.Err()
	})
}

// WriteChanges writes changes as a stream.
func WriteChanges(ctx context.Context, w io.Writer, c Changes) error {
	if _, err := w.Write(appendPair([]byte(changesMagic), c.Size, c.DataBytes)); err != nil {
		return err
	}
	err := c.Each(ctx, func(x Change) error {
		if x.Data == nil {
			return WriteChunk(w, Chunk{zeroRange, appendPair(nil, x.Offset, x.Length)})
		}
		return WriteChunk(w, Chunk{x.Offset, x.Data})
	})
	if err != nil {
		_ = WriteChunk(w, Chunk{failure, []byte(err.Error())}) // without it the receiver sees a truncated stream
		return err
	}
	return WriteChunk(w, Chunk{Offset: c.Size})
}

func appendPair(b []byte, first, second int64) []byte {
	return be.AppendUint64(be.AppendUint64(b, uint64(first)), uint64(second))
}

func pairOf(b []byte) (first, second int64) { return int64(be.Uint64(b)), int64(be.Uint64(b[8:])) }

// ReadChanges returns the changes in a stream of WriteChanges.
func ReadChanges(r io.Reader) (Changes, error) {
	head, err := read(r, 24)
	if err != nil {
		return Changes{}, err
	}
	size, dataBytes := pairOf(head[8:])
	if string(head[:8]) != changesMagic || dataBytes < 0 || dataBytes > size {
		return Changes{}, invalidf("not an incremental stream")
	}
	return Changes{size, dataBytes, func(ctx context.Context, emit func(Change) error) error {
		for missing := dataBytes; ctx.Err() == nil; {
			c, err := ReadChunk(r)
			x := Change{c.Offset, int64(len(c.Data)), c.Data}
			switch ended := c.Offset == size && len(c.Data) == 0; {
			case err != nil:
				return err
			case ended && missing > 0:
				return invalidf("the incremental stream lacks %d bytes of its data", missing)
			case ended:
				return nil
			case c.Offset == zeroRange && len(c.Data) == 16:
				x.Offset, x.Length = pairOf(c.Data)
				x.Data = nil
			}
			if x.Offset < 0 || x.Length <= 0 || x.Offset > size-x.Length || (x.Offset|x.Length)%sector != 0 {
				return invalidf("misplaced change of %d bytes at offset %d", x.Length, x.Offset)
			}
			if err := emit(x); err != nil {
				return err
			}
			missing -= int64(len(x.Data))
		}
		return context.Cause(ctx)
	}}, nil
}
