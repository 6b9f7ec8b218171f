package layers

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/request"
)

const (
	// layerBytes is what a layer counts for beside its own bytes.
	layerBytes = 256
	// QuickMergeBytes bounds the layers that are merged while snapshots wait.
	QuickMergeBytes = 512 << 10
	// crowdedLayers is the depth at which a merge is due whatever the layers weigh.
	crowdedLayers = format.MaxLayers * 3 / 4
)

// UnmergedLayers returns how many of the lowest layers of m stay, if a volume may merge up to budget
// bytes of them above floor. A layer is merged once the volume's own layers above it weigh as much.
// So an entry is written a logarithmic number of times, and a clone pays only for its own changes.
func UnmergedLayers(m *Manifest, volume uuid.UUID, floor int, budget uint64) int {
	keep := len(m.Layers)
	var own, inherited, entries uint64
	for i := keep - 1; i >= floor; i-- {
		l := &m.Layers[i]
		weight := l.Bytes + layerBytes
		if entries += l.Entries; own+inherited+weight > budget {
			break
		}
		// The whole map is also due when discards have left much less of it than its layers hold.
		if own >= inherited+weight || i == 0 && entries > 4*(m.Entries+LayerWeight) {
			keep = i
		}
		if l.Volume == volume {
			own += weight
		} else {
			inherited += weight
		}
	}
	if keep >= crowdedLayers {
		return crowdedLayers / 2
	}
	return keep
}

// Extend makes m the summed map of base after changes. m keeps the lowest layers of base, and gets one
// new layer for the rest. extend uploads that, keeps a local copy, and returns the bytes uploaded.
func Extend(ctx context.Context, s *LayerStore, b objectstore.Bucket, m *Manifest, base *Stack, keep int, changes EntrySeq) (_ *Stack, uploaded int64, err error) {
	m.Layered, m.Summed, m.Attempt, m.Layers = true, true, format.NewSummedAttempt(), slices.Clone(base.Manifest().Layers[:keep])
	w, local := NewLayerWriter(ctx, request.Steady(b), m), s.acquire(m.Attempt)
	defer local.release()
	var unwritten error // the map is then fetched like any other
	w.scale = s.scale
	w.stored = func(p *LayerPart, body []byte) {
		s.counters.storedParts.Add(1)
		var slot []byte
		if unwritten == nil {
			slot, unwritten = p.newSlot(m, body)
		}
		if unwritten == nil {
			unwritten = local.writeAt(slot, p.slotAt)
		}
	}
	sums, err := base.writeLayer(ctx, w, keep, checkedEntries(m, changes))
	if err == nil && sums.entries == 0 && sums.bytes == 0 && sums.digest == 0 {
		m.Layers = nil // an emptied volume may never write the checkpoint that would merge them
	} else if err == nil && w.Finish(nil) {
		m.Layers = append(m.Layers, w.Layer)
		head := w.LayerHead
		local.head.Store(&head)
		local.written.Store(unwritten == nil)
	}
	if err = cmp.Or(w.Puts.Wait(), err); errors.Is(err, objectstore.ErrFull) || request.Unreadable(err) {
		Abandon(ctx, w.b, w.Layer.Keys())
	}
	if err != nil {
		return nil, 0, err
	}
	m.Entries, m.LiveBytes, format.SumsOf(m).Digest = uint64(sums.entries), uint64(sums.bytes), sums.digest
	return s.Open(b, m), int64(w.Layer.Bytes) * format.LayerCopies, nil
}

// checkedEntries validates entries of m as they pass.
func checkedEntries(m *Manifest, entries EntrySeq) EntrySeq {
	return func(yield func(Entry, error) bool) {
		var end uint64
		for e, err := range entries {
			if err == nil {
				err = format.ValidateEntry(m, &e, end)
			}
			if end = e.End(); !yield(e, err) || err != nil {
				return
			}
		}
	}
}

// counted adds the entries of a whole map to s as they pass.
func (s *summary) counted(entries EntrySeq) EntrySeq {
	return func(yield func(Entry, error) bool) {
		for e, err := range entries {
			if err == nil {
				s.count(&e, 1)
			}
			if !yield(e, err) {
				return
			}
		}
	}
}

// writeLayer writes the entries and the usage of the layer that replaces the changes and the layers
// from keep on. It returns the sums of the resulting map.
func (s *Stack) writeLayer(ctx context.Context, w *layerWriter, keep int, changes EntrySeq) (*summary, error) {
	delta := newSummary()
	if keep == 0 {
		if !s.Local() && request.Unreadable(s.Fill(ctx)) { // unless changes hide the lost part, upload nothing
			for _, err := range s.Entries(ctx, changes) {
				if err != nil {
					return nil, err
				}
			}
		}
		if err := w.AddEntries(delta.counted(s.Entries(ctx, changes))); err != nil {
			return nil, err
		}
		w.AddSummedUsage(delta.objects)
		return delta, nil
	}
	if err := w.AddEntries(s.entriesAbove(ctx, keep, s.countChanges(ctx, changes, delta))); err != nil {
		return nil, err
	}
	sums, err := s.sums(ctx, slices.SortedFunc(maps.Keys(delta.objects), Position.Compare))
	if err != nil {
		return nil, err
	}
	usage := map[Position]ObjectUsage{}
	if err := s.eachUsage(ctx, keep, func(format.Window) bool { return true }, func(p Position, u ObjectUsage) { usage[p] = u }); err != nil {
		return nil, err
	}
	maps.Copy(usage, sums.objects)
	for p, change := range delta.objects {
		if usage[p] = usage[p].plus(change); !usage[p].valid() {
			return nil, s.wrongUsage(p)
		}
	}
	maps.DeleteFunc(usage, func(p Position, u ObjectUsage) bool { return u.Bytes == 0 && !p.Before(s.m.Layers[keep-1].Position) })
	w.AddSummedUsage(usage)
	return &summary{entries: sums.entries + delta.entries, bytes: sums.bytes + delta.bytes, digest: sums.digest + delta.digest}, nil
}

// sums returns the sums of the map, with the usage of some objects, which ascend. A map that is not
// summed is counted, and the result has all its objects.
func (s *Stack) sums(ctx context.Context, objects []Position) (*summary, error) {
	sums := newSummary()
	if !s.m.Summed {
		for _, err := range sums.counted(s.Entries(ctx, EntriesOf(nil))) {
			if err != nil {
				return nil, err
			}
		}
		return sums, nil
	}
	sums.entries, sums.bytes, sums.digest = int64(s.m.Entries), int64(s.m.LiveBytes), format.SumsOf(s.m).Digest
	var next int // the first of the objects that the current part may still list
	return sums, s.eachUsage(ctx, 0, func(w format.Window) bool {
		next, _ = slices.BinarySearchFunc(objects, w.From, Position.Compare)
		return next < len(objects) && w.Has(objects[next])
	}, func(p Position, u ObjectUsage) {
		for next < len(objects) && objects[next].Before(p) {
			next++
		}
		if next < len(objects) && objects[next] == p {
			sums.objects[p] = u
		}
	})
}

// MergeRatio is by how much the layers above one may outweigh it before they are merged into it.
// For the lowest layer the ratio is 1.
const MergeRatio = 2

// LayerWeight is what a layer counts for, in entries, beside its own.
const LayerWeight = 16
