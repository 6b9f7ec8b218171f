package extract

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	workers      = 16 // the most objects that are read at a time
	runFrames    = 32 // that one request reads, and one more if a repeated block ends there
	frameSectors = volumelog.FramePayload / sector
	runBytes     = (runFrames + 1) * volumelog.MaxFrameBytes
	runSectors   = runFrames * frameSectors
)

// readError is the failure to read some extents of one object, because it is missing or corrupt.
type readError struct {
	key     string
	extents []extent.Extent
	err     error
}

func (e *readError) Error() string {
	return fmt.Sprintf("object %s is missing or corrupt: %v", e.key, e.err)
}

func (e *readError) Unwrap() []error { return []error{objectstore.ErrCorrupt, e.err} }

// visitor gets an extent with its payload, which it must not keep. The calls do not overlap.
type visitor func(x extent.Extent, payload []byte) error

// fetch downloads each frame that the extents need once, and visits them in parts. It sorts the list.
// After a readError it begins no further download, but finishes the running ones.
func (d *Disk) fetch(ctx context.Context, list []extent.Extent, visit visitor) error {
	slices.SortFunc(list, func(x, y extent.Extent) int { return objectOf(x).Compare(objectOf(y)) })
	var mu sync.Mutex // guards list, and the calls of visit
	nextObject := func() (extents []extent.Extent) {
		mu.Lock()
		defer mu.Unlock()
		n := 0
		for n < len(list) && objectOf(list[n]) == objectOf(list[0]) {
			n++
		}
		extents, list = list[:n], list[n:]
		return extents
	}
	group, ctx := errgroup.WithContext(ctx)
	var failed atomic.Pointer[readError] // the first one
	for worker := range workers {
		group.Go(func() error {
			for extents := nextObject(); len(extents) > 0; extents = nextObject() {
				// Backwards, because a read from the start of a compressed object gets no frame table,
				// and has to guess its length.
				for _, r := range slices.Backward(runsOf(extents)) {
					var payload []byte
					err := d.width.do(ctx, func() (err error) {
						if first := failed.Load(); first != nil {
							return first
						}
						payload, err = d.read(ctx, r, d.buffers[worker*runBytes:][:runBytes])
						return err
					})
					if unread, ok := errors.AsType[*readError](err); ok {
						failed.CompareAndSwap(nil, unread)
						return nil
					}
					if err == nil {
						mu.Lock()
						err = r.visit(payload, visit)
						mu.Unlock()
					}
					if err != nil {
						return err
					}
				}
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil || failed.Load() == nil {
		return err
	}
	return failed.Load()
}

// run is adjacent frames of one object, and the extents whose payload they hold.
type run struct {
	first, end uint32 // frames
	extents    []extent.Extent
}

func payloadSectors(x extent.Extent) uint32 {
	if x.Kind == extent.Same {
		return uint32(x.Loc.Block)
	}
	return uint32(x.Sectors)
}

// runsOf divides the extents of one object into runs.
func runsOf(extents []extent.Extent) (runs []run) {
	parts := make([]extent.Extent, 0, len(extents))
	for _, x := range extents {
		for x.Kind == extent.Data {
			room := uint64(runSectors - x.Loc.Sector%runSectors)
			if x.Sectors <= room {
				break
			}
			parts, x = append(parts, x.Part(x.Start, room)), x.Part(x.Start+room, x.Sectors-room)
		}
		parts = append(parts, x)
	}
	slices.SortFunc(parts, func(x, y extent.Extent) int { return cmp.Compare(x.Loc.Sector, y.Loc.Sector) })
	var r *run
	for i, x := range parts {
		first, end := x.Loc.Sector/frameSectors, (x.Loc.Sector+payloadSectors(x)-1)/frameSectors+1
		continues := r != nil && first <= r.end && first/runFrames == r.first/runFrames
		if !continues {
			runs = append(runs, run{first: first, extents: parts[i:i]})
			r = &runs[len(runs)-1]
		}
		r.end, r.extents = max(r.end, end), r.extents[:len(r.extents)+1]
	}
	return runs
}

// span returns where the payload of x lies in that of the run.
func (r run) span(x extent.Extent) (from, to int) {
	from = int(x.Loc.Sector-r.first*frameSectors) * sector
	return from, from + int(payloadSectors(x))*sector
}

func (r run) visit(payload []byte, visit visitor) error {
	for _, x := range r.extents {
		from, to := r.span(x)
		if err := visit(x, payload[from:to]); err != nil {
			return err
		}
	}
	return nil
}

// read returns the verified payload of a run, in buf.
func (d *Disk) read(ctx context.Context, r run, buf []byte) ([]byte, error) {
	payload, err := d.decode(ctx, r, buf)
	if p := objectOf(r.extents[0]); unreadable(err) {
		return nil, &readError{volumelog.LogKey(d.holderOf(p), p), r.extents, err}
	}
	return payload, err
}

func (d *Disk) decode(ctx context.Context, r run, buf []byte) ([]byte, error) {
	at := homemap.LocationOf(r.extents[0])
	frames, err := d.reader.FetchData(ctx, d.bucket, d.holderOf(at.Position()), at, int(r.first), int(r.end-r.first), buf)
	if err != nil {
		return nil, err
	}
	decoded, err := frames.Decode()
	if err != nil {
		return nil, err
	}
	payload := buf[:0]
	for _, frame := range decoded {
		if payload = append(payload, frame...); len(frame) < volumelog.FramePayload {
			break // only an object's last frame is short
		}
	}
	for _, x := range r.extents {
		if from, to := r.span(x); to > len(payload) || !frames.Has(homemap.LocationOf(x), to-from) {
			return nil, fmt.Errorf("%w: it lacks sector %d", objectstore.ErrCorrupt, x.Loc.Sector)
		}
	}
	return payload, nil
}

// expand fills dst with the content of an extent from its start on.
func expand(dst []byte, x extent.Extent, payload []byte) {
	n := copy(dst, payload[x.Phase()*sector:])
	for n < len(dst) {
		n += copy(dst[n:], payload)
	}
}
