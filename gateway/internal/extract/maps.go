package extract

import (
	"fmt"
	"iter"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// replayInto builds a map without zeros.
func replayInto(m *extent.Map, keys *volumelog.Keys) volumelog.Replay {
	return volumelog.Replay{
		Keys:  keys,
		Reset: func(*volumelog.Manifest) error { m.Clear(); return nil },
		Entry: func(e volumelog.Entry) error {
			x, err := homemap.ExtentOf(e)
			if err == nil && x.Kind != extent.Zero {
				m.Insert(x)
			}
			return asCorrupt(err)
		},
		Apply: func(h *volumelog.Header) error { return asCorrupt(apply(m, h)) },
	}
}

// apply inserts the changes of an object. As in the engine's maps, the highest LSN wins.
func apply(m *extent.Map, h *volumelog.Header) error {
	o, err := homemap.NewObject(h)
	if err != nil {
		return err
	}
	changes, err := o.Changes(func(start, n uint64, out []extent.Extent) ([]extent.Extent, error) {
		return m.Lookup(start, n, out), nil
	})
	for _, x := range changes {
		if x.Kind == extent.Zero {
			m.RemoveUpTo(x.Start, x.Sectors, x.LSN)
		} else {
			m.Insert(x)
		}
	}
	return err
}

func asCorrupt(err error) error {
	if err != nil {
		return fmt.Errorf("%w: %w", objectstore.ErrCorrupt, err)
	}
	return nil
}

func objectOf(x extent.Extent) volumelog.Position { return homemap.LocationOf(x).Position() }

// sameWrite reports whether y, which lies within x, has the content of x there. An LSN of 0 is unknown.
func sameWrite(x, y extent.Extent) bool {
	if x.LSN == 0 {
		return y == x.Part(y.Start, y.Sectors)
	}
	return x.LSN == y.LSN
}

// without yields the parts of some extents whose content m does not have.
func without(all iter.Seq[extent.Extent], m *extent.Map) iter.Seq[extent.Extent] {
	return func(yield func(extent.Extent) bool) {
		var found []extent.Extent
		for x := range all {
			at := x.Start
			found = m.Lookup(x.Start, x.Sectors, found[:0])
			for _, y := range found {
				if !sameWrite(x, y) {
					continue
				}
				if at < y.Start && !yield(x.Part(at, y.Start-at)) {
					return
				}
				at = y.End()
			}
			if at < x.End() && !yield(x.Part(at, x.End()-at)) {
				return
			}
		}
	}
}
