// Package importpass applies the passes of an import to a volume, and keeps the digests of its blocks.
//
// Stored digests describe a snapshot, never the volume, so they cannot become stale. The map tells
// which blocks have changed since that snapshot. See "Imports in passes" in gateway/DESIGN.md.
package importpass

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	writeDepth = 8 // writes in flight

	// A checkpoint follows each 32nd of the volume that was written, within these limits in bytes.
	minInterval, maxInterval = 4 << 20, 4 << 30
)

// Writer changes a volume during one ownership term. Nothing else may write to the volume meanwhile.
// It stays valid after an error. It is not safe for concurrent use.
type Writer struct {
	volume  *cache.Volume
	table   table
	size    func() int64
	written int64 // bytes since the last checkpoint
}

// Open marks the volume as unfinished, and finds the digests of its content. size returns the
// volume's size.
func Open(ctx context.Context, v *cache.Volume, size func() int64) (*Writer, error) {
	store := func() volumelog.DigestStore { return cache.ImportDigests(v) }
	w := &Writer{volume: v, size: size, table: table{store: store, index: index{}}}
	base := "" // the empty volume
	for _, s := range SnapshotsOf(v).newestFirst() {
		if found, err := w.table.load(ctx, s.ID); err != nil {
			return nil, err
		} else if found {
			base = s.ID.String()
			break
		}
	}
	return w, w.checkpoint(ctx, func(marker cache.Snapshot) error { return w.catchUp(ctx, base, marker) })
}

func (w *Writer) interval() int64 { return min(max(w.size()/32, minInterval), maxInterval) }

// checkpoint replaces the markers with a new one, for which it saves the table.
func (w *Writer) checkpoint(ctx context.Context, prepare func(marker cache.Snapshot) error) error {
	older := SnapshotsOf(w.volume).Markers
	marker, err := take(ctx, w.volume, volumelog.UnfinishedImportSchedule, markerPrefix, "")
	if err != nil {
		return err
	}
	if err = prepare(marker); err == nil {
		err = w.table.save(ctx, marker.ID)
	}
	if err != nil {
		if len(older) > 0 { // retries must not use up the volume's snapshots
			_ = w.volume.DeleteSnapshot(context.WithoutCancel(ctx), marker.ID.String()) // otherwise the next checkpoint does
		}
		return err
	}
	w.written = 0
	return deleteAll(ctx, w.volume, older)
}

// catchUp updates the table, which describes the snapshot base, to a later snapshot. It reads what an
// interrupted pass can have written since its last checkpoint. More blocks differ only if digests were
// lost. Those become unknown, because sending them again is cheaper than downloading them.
func (w *Writer) catchUp(ctx context.Context, base string, to cache.Snapshot) error {
	var done int64
	budget := 2 * w.interval()
	return w.volume.DiffSnapshots(ctx, base, to.ID.String(), func(c volumelog.Change) error {
		first, last := int64(c.Offset), int64(c.Offset+c.Length)
		for at := max(done, first-first%block); at < last; at = done {
			done = min(at+diskimage.MaxChunk, roundUp(last, block), roundUp(at+1, pageBytes))
			p, err := w.table.edit(ctx, at/pageBytes)
			if err != nil {
				return err
			}
			digests := p.between(at, done)
			if c.Zero && at >= first && done <= last {
				clear(digests)
				continue
			}
			fill(digests, unknown)
			if budget -= done - at; budget < 0 {
				continue
			}
			if loan, err := w.volume.Read(ctx, at, min(done, to.SizeBytes)-at); err == nil {
				copy(digests, digestsOf(bytes.Join(loan.Buffers(), nil)))
				loan.Release()
			} else {
				budget = 0
			}
		}
		return nil
	})
}

// Digests is diskimage.DigestsFunc.
func (w *Writer) Digests(ctx context.Context, offset int64) (digests []byte, end int64, _ error) {
	number, found := w.table.next(offset / pageBytes)
	if !found {
		return nil, max(catalog.MaxVolumeBytes, offset+pageBytes), nil
	} else if number > offset/pageBytes {
		return nil, number * pageBytes, nil
	}
	p, err := w.table.read(ctx, number)
	if err != nil {
		return nil, 0, err
	}
	used := p[:]
	for len(used) > 0 && used[len(used)-1] == (diskimage.Digest{}) {
		used = used[:len(used)-1]
	}
	for _, d := range used {
		digests = append(digests, d[:]...)
	}
	return digests, offset + pageBytes, nil
}

// Apply writes ranges that a diskimage.DeltaReader has checked. Their data must lie within the volume.
// It may be repeated.
func (w *Writer) Apply(ctx context.Context, ranges []diskimage.DeltaRecord) error {
	for len(ranges) > 0 {
		number := ranges[0].Offset / pageBytes
		p, err := w.table.edit(ctx, number)
		if err != nil {
			return err
		}
		var writes errgroup.Group
		writes.SetLimit(writeDepth)
		for ; len(ranges) > 0 && ranges[0].Offset/pageBytes == number; ranges = ranges[1:] {
			r := ranges[0]
			w.written += int64(len(r.Data))
			writes.Go(func() error { return w.write(ctx, r, p.between(r.Offset, r.End())) })
		}
		if err := writes.Wait(); err != nil {
			return err
		}
	}
	if w.written < w.interval() {
		return nil
	}
	return w.checkpoint(ctx, func(cache.Snapshot) error { return nil })
}

// write changes a range and its digests. A write that fails may have taken effect.
func (w *Writer) write(ctx context.Context, r diskimage.DeltaRecord, digests []diskimage.Digest) (err error) {
	wanted := make([]diskimage.Digest, len(digests))
	if copy(wanted, digestsOf(r.Data)); slices.Equal(digests, wanted) {
		return nil
	}
	fill(digests, unknown)
	if n := min(roundUp(r.End(), block), w.size()) - r.Offset; r.Kind == diskimage.DeltaData {
		err = w.writeData(ctx, r.Offset, n, r.Data)
	} else if n > 0 {
		err = w.volume.Deallocate(ctx, []cache.Range{{Off: r.Offset, Len: n}}, false)
	}
	if err == nil {
		copy(digests, wanted)
	}
	return err
}

func (w *Writer) writeData(ctx context.Context, off, n int64, data []byte) error {
	landing, err := w.volume.Reserve(ctx, off, n)
	if err != nil {
		return err
	}
	for _, b := range landing.Buffers() {
		copied := copy(b, data)
		clear(b[copied:])
		data = data[copied:]
	}
	return landing.Commit(ctx, false)
}

// Finish ends a pass over a disk of the given size, and returns when the bucket has the volume as a
// whole. The Writer must not be used afterwards, even if Finish fails.
func (w *Writer) Finish(ctx context.Context, size int64, sourceInUse bool) (whole cache.Snapshot, err error) {
	for at := roundUp(size, block); ; { // an earlier disk may have been larger
		number, found := w.table.next(at / pageBytes)
		if !found {
			break
		}
		from, to := max(at, number*pageBytes), (number+1)*pageBytes
		if at = to; from >= w.size() {
			break
		}
		if err := w.Apply(ctx, []diskimage.DeltaRecord{{Kind: diskimage.DeltaZero, Offset: from, Length: to - from}}); err != nil {
			return whole, err
		}
	}
	suffix := ""
	if sourceInUse {
		suffix = inUseSuffix
	}
	if whole, err = take(ctx, w.volume, WholeSchedule, wholePrefix, suffix); err != nil {
		return whole, err
	}
	if err := cmp.Or(w.table.save(ctx, whole.ID), w.volume.Wait(ctx, cache.Object)); err != nil {
		_ = w.volume.DeleteSnapshot(context.WithoutCancel(ctx), whole.ID.String()) // otherwise the next pass does
		return whole, err
	}
	return whole, unmark(ctx, w.volume)
}

// Sweep deletes the digests that the result of Finish does not need.
func (w *Writer) Sweep(ctx context.Context, whole cache.Snapshot) error {
	return w.table.sweep(ctx, whole.ID)
}

// between returns the digests of the blocks that a range within the page touches.
func (p *page) between(from, to int64) []diskimage.Digest {
	return p[from%pageBytes/block:][:roundUp(to-from, block)/block]
}

func digestsOf(data []byte) (all []diskimage.Digest) {
	for b := range slices.Chunk(data, block) {
		all = append(all, diskimage.DigestOf(b))
	}
	return all
}

func fill(digests []diskimage.Digest, d diskimage.Digest) {
	for i := range digests {
		digests[i] = d
	}
}

func roundUp(n, unit int64) int64 { return (n + unit - 1) / unit * unit }
