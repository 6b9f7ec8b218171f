package volumelog

import (
	"context"
	"errors"
	"iter"
	"math"

	"github.com/isergate/isergate/objectstore"
)

// Change is a range of bytes that may differ between two states of a volume.
type Change struct {
	Offset, Length uint64
	Zero           bool // it is unmapped in the second state
}

// Diff yields the changes between two manifests of one volume in ascending order, with adjacent
// ones merged. A nil from is the empty volume. Data counts as unchanged if it comes from the same
// write, wherever it is stored. Errors of yield are returned as they are.
func Diff(ctx context.Context, b objectstore.Bucket, from, to *Manifest, yield func(Change) error) error {
	old, current := newMapCursor(ctx, steady(b), from), newMapCursor(ctx, steady(b), to)
	defer old.stop()
	defer current.stop()
	var run Change
	for pos := uint64(0); pos < to.SizeBytes; {
		was, oldEnd := old.at(pos)
		is, end := current.at(pos)
		if err := errors.Join(old.err, current.err); err != nil {
			return err
		}
		end = min(end, oldEnd, to.SizeBytes)
		if run.Length > 0 && (was == is || run.Zero != (is == 0)) {
			if err := yield(run); err != nil {
				return err
			}
			run = Change{}
		}
		if was != is {
			run = Change{pos - run.Length, run.Length + end - pos, is == 0}
		}
		pos = end
	}
	if run.Length == 0 {
		return nil
	}
	return yield(run)
}

// mapCursor reads the map of a manifest at ascending offsets.
type mapCursor struct {
	next  func() (Entry, bool)
	stop  func()
	entry Entry
	err   error
}

func newMapCursor(ctx context.Context, b objectstore.Bucket, m *Manifest) *mapCursor {
	c := new(mapCursor)
	c.next, c.stop = iter.Pull(func(yield func(Entry) bool) {
		if m == nil {
			return
		}
		c.err = ReadCheckpoint(ctx, b, m, func(e Entry) error {
			if e.Kind != ExtentZero && !yield(e) {
				return context.Canceled
			}
			return nil
		})
	})
	return c
}

// at returns the LSN of the data at pos, or 0 in a hole, and where that data or hole ends.
func (c *mapCursor) at(pos uint64) (lsn, end uint64) {
	for c.entry.Offset+c.entry.Length <= pos {
		var ok bool
		if c.entry, ok = c.next(); !ok {
			c.entry.Offset = math.MaxUint64
		}
	}
	if pos < c.entry.Offset {
		return 0, c.entry.Offset
	}
	return c.entry.LSN, c.entry.Offset + c.entry.Length
}
