package extract

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	// A pass walks the map about passWalks times, and lists at least minBatch extents each time.
	passWalks = 16
	minBatch  = 1 << 16
	// fruitlessPasses may leave no less to copy than an earlier one.
	fruitlessPasses = 32
)

// Copy emits the disk object by object. A range that is emitted again is first emitted as zeros. When
// it returns nil, the changes add up to the state that Info then describes.
func (d *Disk) Copy(ctx context.Context, emit func(diskimage.Change) error) error {
	size, least, fruitless := d.info.SizeBytes, int64(math.MaxInt64), 0
	for {
		if err := d.erase(d.want, emit); err != nil {
			return err
		}
		lacking := d.lackingBytes()
		d.total.Store(d.done.Load() + lacking)
		if fruitless++; lacking < least {
			least, fruitless = lacking, 0
		}
		if fruitless > fruitlessPasses {
			return fmt.Errorf("%w, because hosts write faster than this download: export a snapshot, or a time in the history", ErrOvertaken)
		}
		err := d.pass(ctx, emit)
		if _, retry := d.retryable(err); !retry {
			return err
		}
		generation := d.info.Generation
		if err := d.reload(ctx); err != nil {
			return reloadError(err)
		}
		if d.info.SizeBytes != size {
			return ErrResized
		}
		if d.info.Generation != generation {
			if err := d.erase(extent.NewMap(), emit); err != nil {
				return err
			}
			least = math.MaxInt64
		}
	}
}

// erase zeroes what the receiver holds, unless keep has the same content.
func (d *Disk) erase(keep *extent.Map, emit func(diskimage.Change) error) error {
	for _, x := range slices.Collect(without(d.have.Walk(), keep)) {
		if err := emit(diskimage.Change{Offset: int64(x.Start) * sector, Length: int64(x.Sectors) * sector}); err != nil {
			return err
		}
		d.have.RemoveUpTo(x.Start, x.Sectors, math.MaxUint64)
	}
	return nil
}

func (d *Disk) lacking() iter.Seq[extent.Extent] { return without(d.want.Walk(), d.have) }

func (d *Disk) lackingBytes() (n int64) {
	for x := range d.lacking() {
		n += int64(x.Sectors) * sector
	}
	return n
}

// pass copies what the receiver lacks. The newest objects go last, because hosts are likeliest to
// overwrite their data.
func (d *Disk) pass(ctx context.Context, emit func(diskimage.Change) error) error {
	counts, total := map[volumelog.Position]int{}, 0
	for x := range d.lacking() {
		counts[objectOf(x)]++
		total++
	}
	objects := slices.SortedFunc(maps.Keys(counts), volumelog.Position.Compare)
	var batch []extent.Extent
	chunk := make([]byte, diskimage.MaxChunk)
	for len(objects) > 0 {
		n, extents := 0, 0
		for ; n < len(objects) && extents < max(minBatch, total/passWalks); n++ {
			extents += counts[objects[n]]
		}
		last := objects[n-1]
		objects, batch = objects[n:], slices.Grow(batch[:0], extents)
		for x := range d.lacking() {
			if !last.Before(objectOf(x)) {
				batch = append(batch, x)
			}
		}
		err := d.fetch(ctx, batch, func(x extent.Extent, payload []byte) error { return d.deliver(ctx, x, payload, chunk, emit) })
		if err != nil {
			return err
		}
	}
	return nil
}

// deliver emits an extent through the buffer chunk, and records each part that the receiver has got.
func (d *Disk) deliver(ctx context.Context, x extent.Extent, payload, chunk []byte, emit func(diskimage.Change) error) error {
	for at := x.Start; at < x.End(); {
		part := x.Part(at, min(x.End()-at, uint64(len(chunk))/sector))
		data := chunk[:part.Sectors*sector]
		if x.Kind == extent.Data {
			data = payload[(at-x.Start)*sector:][:len(data)]
		} else {
			expand(data, part, payload)
		}
		if err := emit(diskimage.Change{Offset: int64(at) * sector, Length: int64(len(data)), Data: data}); err != nil {
			return err
		}
		d.have.Insert(part)
		d.done.Add(int64(len(data)))
		if at = part.End(); ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return nil
}
