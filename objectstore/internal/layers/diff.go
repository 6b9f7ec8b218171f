package layers

import (
	"cmp"
	"context"
	"iter"
	"slices"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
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
	return NewLayerStore(NoFiles{}, 0).Diff(ctx, b, from, to, 0, yield)
}

// Diff is the function Diff from the sector at an offset on. It reads the layers that the maps do not
// share, and the shared ones only beneath those. It downloads only parts that the store lacks.
func (s *LayerStore) Diff(ctx context.Context, b objectstore.Bucket, from, to *Manifest, offset uint64, yield func(Change) error) error {
	var old *Stack
	if from != nil {
		old = s.Open(b, from)
		defer old.Release()
	}
	current := s.Open(b, to)
	defer current.Release()
	return old.diff(ctx, EntriesOf(nil), current, offset-offset%format.Sector, to.SizeBytes, yield)
}

// DiffTo is LayerStore.Diff from this map after changes to another map of the same history, whatever
// their sizes.
func (s *Stack) DiffTo(ctx context.Context, changes iter.Seq2[Entry, error], to *Stack, yield func(Change) error) error {
	return s.diff(ctx, changes, to, 0, format.MaxSize, yield)
}

func (s *Stack) diff(ctx context.Context, changes EntrySeq, to *Stack, pos, limit uint64, yield func(Change) error) error {
	shared := sharedLayers(s.Manifest(), to.Manifest())
	old := newEntryCursor(Overlay(s.unshared(ctx, shared, pos), changes))
	defer old.stop()
	current := newEntryCursor(to.unshared(ctx, shared, pos))
	defer current.stop()
	beneath := to.lowest(shared).newReader(ctx, 0)
	defer beneath.close()

	out := changeJoiner{yield: yield}
	for pos < limit {
		old.seek(pos)
		current.seek(pos)
		if err := cmp.Or(old.err, current.err, ctx.Err()); err != nil {
			return err
		}
		end := min(old.boundary(pos), current.boundary(pos), limit)
		var err error
		switch inOld, inCurrent := old.Offset <= pos, current.Offset <= pos; {
		case inOld && inCurrent:
			err = out.add(pos, end, writeOf(&old.Entry), writeOf(&current.Entry))
		case inOld:
			err = beneath.writes(pos, end, func(from, to, lsn uint64) error { return out.add(from, to, writeOf(&old.Entry), lsn) })
		case inCurrent:
			err = beneath.writes(pos, end, func(from, to, lsn uint64) error { return out.add(from, to, lsn, writeOf(&current.Entry)) })
		}
		if pos = end; err != nil {
			return err
		}
	}
	return out.flush()
}

// sharedLayers returns how many of their lowest layers two maps have in common.
func sharedLayers(a, b *Manifest) (n int) {
	for n < min(len(a.Layers), len(b.Layers)) && a.Layers[n] == b.Layers[n] {
		n++
	}
	return n
}

// unshared yields what the layers from floor on hold after an offset. That is the whole of a map
// without layers.
func (s *Stack) unshared(ctx context.Context, floor int, offset uint64) EntrySeq {
	return EntriesFrom(func(visit func(Entry) error) error {
		if s != nil && !s.m.Layered {
			rest := *s.m
			rest.Ranges = slices.DeleteFunc(slices.Clone(rest.Ranges), func(p PartRef) bool { return p.End <= offset })
			return ReadCheckpoint(ctx, s.b, &rest, visit)
		}
		r := s.newReader(ctx, floor)
		defer r.close()
		return r.read(offset, format.MaxSize, visit)
	})
}

// writeOf returns the LSN of an entry's data, or 0 for zeros.
func writeOf(e *Entry) uint64 {
	if e.Kind == format.ExtentZero {
		return 0
	}
	return e.LSN
}

// boundary returns the first start or end of an entry after pos, which the cursor has sought.
func (c *entryCursor) boundary(pos uint64) uint64 {
	if pos < c.Offset {
		return c.Offset
	}
	return c.End()
}

// writes visits a range in pieces, each with the LSN of its data, or 0 for a hole.
func (r *stackReader) writes(from, to uint64, visit func(from, to, lsn uint64) error) error {
	err := r.read(from, to, func(e Entry) error {
		if err := visit(from, e.Offset, 0); err != nil {
			return err
		}
		from = e.End()
		return visit(e.Offset, from, e.LSN)
	})
	if err != nil {
		return err
	}
	return visit(from, to, 0)
}

// changeJoiner merges ascending changes that are adjacent.
type changeJoiner struct {
	run   Change
	yield func(Change) error
}

// add takes a range, which may be empty, with the LSNs of its data in the two states.
func (j *changeJoiner) add(from, to, was, is uint64) error {
	if from == to || was == is {
		return nil
	}
	if j.run.Length > 0 && j.run.Offset+j.run.Length == from && j.run.Zero == (is == 0) {
		j.run.Length += to - from
		return nil
	}
	err := j.flush()
	j.run = Change{from, to - from, is == 0}
	return err
}

func (j *changeJoiner) flush() error {
	if j.run.Length == 0 {
		return nil
	}
	return j.yield(j.run)
}
