package layers

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// Stack is the map of a layered manifest, read on demand through a LayerStore. It is immutable, and
// safe for concurrent use by those who hold a reference. A nil Stack is the empty map.
//
// Its methods take changes as ascending entries that lie over the map. Zero entries leave holes.
type Stack struct {
	b      objectstore.Bucket
	m      *Manifest
	layers []*localLayer
	refs   atomic.Int64
}

// Open returns the map of m with one reference. It does no I/O.
func (s *LayerStore) Open(b objectstore.Bucket, m *Manifest) *Stack {
	bare := *m
	bare.Snapshots, bare.Records, bare.KeyID, format.SumsOf(&bare).Signature = nil, nil, 0, format.Signature{}
	t := &Stack{b: request.Steady(b), m: &bare}
	for _, l := range m.Layers {
		t.layers = append(t.layers, s.acquire(l.Attempt))
	}
	t.refs.Store(1)
	return t
}

// Retain takes another reference. It reports false if the last one has been released.
func (s *Stack) Retain() bool {
	for s != nil {
		if n := s.refs.Load(); n == 0 || s.refs.CompareAndSwap(n, n+1) {
			return n > 0
		}
	}
	return true
}

// Release gives up a reference.
func (s *Stack) Release() {
	if s != nil && s.refs.Add(-1) == 0 {
		for _, l := range s.layers {
			l.release()
		}
	}
}

// Manifest returns the manifest, without its table and signature. The caller must not change it.
func (s *Stack) Manifest() *Manifest {
	if s == nil {
		return &emptyMap
	}
	return s.m
}

var emptyMap Manifest

// lowest returns the map of the n lowest layers, for reading while the caller holds s.
func (s *Stack) lowest(n int) *Stack {
	m := *s.m
	m.Layers = m.Layers[:n]
	return &Stack{b: s.b, m: &m, layers: s.layers[:n]}
}

// Encode returns Manifest in the form that DecodeManifest reads.
func (s *Stack) Encode() ([]byte, error) { return format.EncodeManifest(s.m) }

// Local reports whether the node has all parts, so that the map does not depend on the bucket.
func (s *Stack) Local() bool {
	for i := range s.Manifest().Layers {
		if l := s.layers[i]; l.localHead(&s.m.Layers[i]) == nil || !l.complete.Load() {
			return false
		}
	}
	return true
}

// CheckListed returns an error if the bucket lacks a part of a layer. It downloads none.
func (s *Stack) CheckListed(ctx context.Context) error {
	for _, l := range s.m.Layers {
		if l.Objects > 1 {
			if err := format.CheckListed(ctx, &l, s.b); err != nil {
				return err
			}
		}
	}
	return nil
}

// Fill fetches the parts that the node lacks, and makes them durable.
func (s *Stack) Fill(ctx context.Context) (damage error) {
	var heads errgroup.Group // first, because every lookup needs them
	for i := range s.Manifest().Layers {
		heads.Go(func() error {
			_, err := s.layers[i].fetchHead(ctx, s.b, &s.m.Layers[i])
			return err
		})
	}
	if err := heads.Wait(); err != nil {
		return err
	}
	for i := range slices.Backward(s.Manifest().Layers) {
		err := s.layers[i].fill(ctx, s.b, s.m, &s.m.Layers[i])
		if err != nil && !request.Unreadable(err) {
			return err
		}
		damage = cmp.Or(damage, err)
	}
	return damage
}

// Lookup visits the entries between two offsets, clipped and without zeros. Without fetch it makes no
// request, and may return ErrNotLocal. A part that is lost is an error, never a hole.
func (s *Stack) Lookup(ctx context.Context, from, to uint64, fetch bool, visit func(Entry) error) error {
	r := s.newReader(ctx, 0)
	defer r.close()
	r.caches, r.localOnly = true, !fetch
	return r.read(from, to, visit)
}

// Entries yields the whole map after changes, without zeros.
func (s *Stack) Entries(ctx context.Context, changes iter.Seq2[Entry, error]) iter.Seq2[Entry, error] {
	return s.entriesAbove(ctx, 0, changes)
}

// entriesAbove yields the one layer that can replace the changes and the layers from floor on.
func (s *Stack) entriesAbove(ctx context.Context, floor int, changes EntrySeq) EntrySeq {
	return Joined(EntriesFrom(func(visit func(Entry) error) error {
		r := s.newReader(ctx, floor)
		defer r.close()
		var done uint64
		for e, err := range changes {
			if err == nil {
				err = r.read(done, e.Offset, visit)
			}
			if err == nil {
				err = visit(e)
			}
			if done = e.End(); err != nil {
				return err
			}
		}
		return r.read(done, format.MaxSize, visit)
	}), floor == 0)
}

// countChanges passes changes on, and adds their effect on the map's sums to delta. It reads what they
// replace, and a sector on either side, which shows whether they split or join an entry.
func (s *Stack) countChanges(ctx context.Context, changes EntrySeq, delta *summary) EntrySeq {
	return EntriesFrom(func(visit func(Entry) error) error {
		r := s.newReader(ctx, 0)
		defer r.close()
		before, after := counter{summary: delta, sign: -1}, counter{summary: delta, sign: 1}
		unchanged := func(e Entry) error { return cmp.Or(before.add(e), after.add(e)) }
		var done, margin uint64 // the end of the last change, and of the sector after it
		for e, err := range changes {
			if err == nil && done < e.Offset {
				if err = r.read(done, margin, unchanged); err == nil {
					err = r.read(max(margin, e.Offset-format.Sector), e.Offset, unchanged)
				}
			}
			if err == nil {
				err = r.read(e.Offset, e.End(), before.add)
			}
			if err == nil {
				err = cmp.Or(after.add(e), visit(e))
			}
			if done, margin = e.End(), e.End()+format.Sector; err != nil {
				return err
			}
		}
		err := r.read(done, margin, unchanged)
		before.flush()
		after.flush()
		maps.DeleteFunc(delta.objects, func(_ Position, u ObjectUsage) bool { return u.Bytes == 0 && u.Extents == 0 })
		return err
	})
}

// eachUsage visits the usage that the layers from floor on state, lowest first, so the last visit of
// an object counts. It skips the parts whose window is not wanted.
func (s *Stack) eachUsage(ctx context.Context, floor int, wanted func(format.Window) bool, visit func(Position, ObjectUsage)) error {
	r := s.newReader(ctx, floor)
	defer r.close()
	for level := floor; level < len(r.cursors); level++ {
		c := &r.cursors[level]
		if err := r.readHead(c); err != nil {
			return err
		}
		for i := range c.head.usage {
			if !wanted(c.head.usageWindow(i)) {
				continue
			}
			c.part, c.slot = &c.head.usage[i], nil
			body, err := r.block(c, 0, c.part.slotBytes(), &c.groupBuffer)
			if err == nil {
				err = decodeLayerUsage(c.ref, c.part.ref(), body[:len(body)-blockSumBytes], visit)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// Usage returns what a summed map uses, after changes, of the objects from a position on, and the
// number of all its entries. If there are more than limit objects, it ends the window early. Its cost
// follows the changes and the objects, not the entries.
func (s *Stack) Usage(ctx context.Context, changes iter.Seq2[Entry, error], from Position, limit int) (usage map[Position]ObjectUsage, w format.Window, entries int64, err error) {
	if !s.Manifest().Summed {
		return nil, w, 0, format.Invalidf("the map has no sums")
	}
	delta := newSummary()
	for _, err := range s.countChanges(ctx, changes, delta) {
		if err != nil {
			return nil, w, 0, err
		}
	}
	usage, w = map[Position]ObjectUsage{}, format.Window{From: from}
	set := func(p Position, u ObjectUsage) {
		if u.Bytes == 0 || !w.Has(p) {
			delete(usage, p)
		} else if usage[p] = u; len(usage) > limit {
			w.To = slices.SortedFunc(maps.Keys(usage), Position.Compare)[limit-limit/4]
			maps.DeleteFunc(usage, func(p Position, _ ObjectUsage) bool { return !w.Has(p) })
		}
	}
	if err := s.eachUsage(ctx, 0, func(part format.Window) bool { return part.Has(from) || w.Has(part.From) }, set); err != nil {
		return nil, w, 0, err
	}
	for _, p := range slices.SortedFunc(maps.Keys(delta.objects), Position.Compare) {
		u := usage[p].plus(delta.objects[p])
		if w.Has(p) && !u.valid() {
			return nil, w, 0, s.wrongUsage(p)
		}
		set(p, u)
	}
	return usage, w, int64(s.m.Entries) + delta.entries, nil
}

func (s *Stack) wrongUsage(p Position) error {
	return request.Corruptf("the usage of object %v in the layers of %s does not match its map", p, s.m.Key())
}
