package pool

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"github.com/google/uuid"
	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/fair"
)

// chunkBytes is the size from which a chunk of the locator takes no more extents.
const chunkBytes = 16 << 10

// dueTail returns how many logged bytes make a locator of the given size due for renewal.
func dueTail(size int64) int64 { return max(size/16, 1<<20) }

// maxTail returns how many make a start give it up, because nobody has renewed it.
func maxTail(size int64) int64 { return max(size/2, 64<<20) }

// LocatorDue reports whether there is no locator file, or a start would take long to read the changes since.
func (ix *Index) LocatorDue() bool {
	ix.mu.RLock()
	defer ix.mu.RUnlock()
	return ix.locator.size == 0 || ix.locator.tail >= dueTail(ix.locator.size)
}

// SaveLocator writes a new locator file. It follows Replay, and calls must not overlap.
func (ix *Index) SaveLocator(ctx context.Context) error {
	ix.mu.RLock()
	covers, tail := ix.locator.logEnd, ix.locator.tail // the index has each change before the log does
	volumes := slices.SortedFunc(maps.Keys(ix.volumes), func(a, b uuid.UUID) int { return bytes.Compare(a[:], b[:]) })
	ix.mu.RUnlock()
	var w locatorWriter
	err := vfs.Replace(ix.opt.FS, ix.opt.Path+locatorSuffix, ".tmp", 0o600, func(f vfs.File) error {
		w.file = f
		for _, id := range volumes {
			if err := ix.writeVolume(ctx, &w, id); err != nil {
				return err
			}
		}
		return w.finish(covers, ix.log.seed)
	})
	if err != nil {
		return err
	}
	ix.mu.Lock()
	defer ix.mu.Unlock()
	ix.locator.size, ix.locator.tail = w.written, ix.locator.tail-tail
	return nil
}

// writeVolume adds a volume's extents by address. It releases the lock between its steps.
func (ix *Index) writeVolume(ctx context.Context, w *locatorWriter, id uuid.UUID) error {
	var list []extent.Extent
	var y fair.Yielder
	for at := uint64(0); at < extent.MaxSectors && ctx.Err() == nil; y.Step() {
		ix.mu.RLock()
		if v := ix.volumes[id]; v != nil {
			list = v.extents.Lookup(at, lockedSectors, list[:0])
			for i := range list {
				x := &list[i]
				w.add(id, x, ix.segments[x.Loc.Ref].sealsOf(x))
			}
		}
		if at += lockedSectors; at < extent.MaxSectors {
			at = ix.skipEmptyLocked(id, at)
		}
		ix.mu.RUnlock()
		if len(w.buf) < zeroStep {
			continue
		}
		if err := w.flush(); err != nil {
			return err
		}
	}
	return ctx.Err()
}

type locatorWriter struct {
	file    vfs.File
	written int64
	buf     []byte
	chunks  []chunk
	begun   int64 // where the last chunk begins
}

func (w *locatorWriter) end() int64 { return w.written + int64(len(w.buf)) }

func (w *locatorWriter) add(id uuid.UUID, x *extent.Extent, seals []uint32) {
	if len(w.chunks) == 0 || w.chunks[len(w.chunks)-1].volume != id || w.end()-w.begun >= chunkBytes {
		w.chunks, w.begun = append(w.chunks, chunk{volume: id, start: x.Start}), w.end()
	}
	w.buf = appendChange(w.buf, opToAdd(x, seals), x, seals)
	w.chunks[len(w.chunks)-1].end = w.end()
}

func (w *locatorWriter) flush() error {
	at, data := w.written, w.buf
	w.written, w.buf = w.end(), w.buf[:0]
	if _, err := w.file.WriteAt(data, at); err != nil {
		return err
	}
	return vfs.WriteBack(w.file, at, int64(len(data))) // a burst would delay commits
}

// finish writes the directory and the trailer.
func (w *locatorWriter) finish(covers logPosition, seed uint64) error {
	directory := len(w.buf)
	for _, c := range w.chunks {
		w.buf = le.AppendUint64(le.AppendUint64(append(w.buf, c.volume[:]...), c.start), uint64(c.end))
	}
	for _, n := range [...]uint64{uint64(len(w.chunks)), covers.round, uint64(covers.size)} {
		w.buf = le.AppendUint64(w.buf, n)
	}
	w.buf = le.AppendUint64(w.buf, xxh3.HashSeed(w.buf[directory:], seed))
	return w.flush()
}
