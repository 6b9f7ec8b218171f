package extract

import (
	"context"
	"fmt"
	"slices"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/gateway/diskimage"
)

// windowBytes of the disk are read at a time. A frame with data of several windows is downloaded for each.
const windowBytes = 64 << 20

// window is the part of the disk that Next is handing out.
type window struct {
	start, end int64
	data       []byte
}

// Size implements diskimage.Source.
func (d *Disk) Size() int64 { return d.info.SizeBytes }

// Next implements diskimage.Source.
func (d *Disk) Next(ctx context.Context, off int64) (diskimage.Chunk, error) {
	w := &d.window
	if off >= w.end {
		w.start, w.end = off, min(off+windowBytes, d.Size())
		if len(d.inWindow()) == 0 {
			return diskimage.Chunk{Offset: w.end}, nil
		}
		if err := d.fillWindow(ctx); err != nil {
			return diskimage.Chunk{}, err
		}
	}
	return diskimage.Chunk{Offset: off, Data: slices.Clone(w.data[off-w.start : min(off+diskimage.MaxChunk, w.end)-w.start])}, nil
}

func (d *Disk) inWindow() []extent.Extent {
	return d.want.Lookup(uint64(d.window.start)/sector, uint64(d.window.end-d.window.start)/sector, nil)
}

func (d *Disk) fillWindow(ctx context.Context) error {
	w := &d.window
	if w.data == nil {
		w.data = make([]byte, min(windowBytes, d.Size()))
	}
	clear(w.data)
	for have := extent.NewMap(); ; {
		err := d.fetch(ctx, slices.Collect(without(slices.Values(d.inWindow()), have)), func(x extent.Extent, payload []byte) error {
			expand(w.data[int64(x.Start)*sector-w.start:][:x.Sectors*sector], x, payload)
			have.Insert(x)
			d.done.Add(int64(x.Sectors) * sector)
			return nil
		})
		failed, retry := d.retryable(err)
		if failed == nil {
			return err
		}
		now, info, reloadErr := d.load(ctx, d.moment)
		if reloadErr != nil {
			return reloadError(reloadErr)
		}
		if info.Generation != d.info.Generation { // its LSNs may stand for other writes
			now.Clear()
		}
		if retry {
			d.followRelocations(now)
			continue
		}
		if overwritten := slices.Collect(without(slices.Values(failed.extents), now)); len(overwritten) > 0 {
			return fmt.Errorf("%w, and a stream cannot move on to a later state: export to a file, or export a snapshot", ErrOvertaken)
		}
		return err
	}
}

// followRelocations adopts the locations that a later map has for the same content.
func (d *Disk) followRelocations(now *extent.Map) {
	var found []extent.Extent
	for x := range now.Walk() {
		found = d.want.Lookup(x.Start, x.Sectors, found[:0])
		for _, old := range found {
			if moved := x.Part(old.Start, old.Sectors); moved != old && sameWrite(x, old) {
				d.want.Insert(moved)
			}
		}
	}
}
