package volumelog

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"sync"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/layers"
)

const (
	// snapshotMerge bounds the entries that a snapshot merges, because later uploads wait for it.
	snapshotMerge = 1 << 16
	// maxDiscards bounds the ranges that a Chain remembers. Beyond that it joins neighbours.
	maxDiscards = 2048
)

// Chain writes the checkpoints and snapshots of one Writer as layered maps. Each shares the layers of
// the one before, and adds what has changed. "Layers" in DESIGN.md says when sharing is safe.
//
// Calls of Write must not overlap, and their positions must not go back. The other methods may be
// called at any time.
type Chain struct {
	w    *Writer
	last *Manifest           // of the latest attempt whose layers are stored; nil if there is none
	used layers.EncodedUsage // by last

	attempted bool // last has been set

	mu         sync.Mutex // guards the rest
	from, next uint64     // the objects from the one to before the other were noted
	changed    uint64     // the last of them that had extents
	discards   []layers.Discard
	forget     bool // see Forget
	distrusts  int  // calls of Distrust since the last whole map began

	held   *Stack // of last, if WriteShared wrote it
	merge  merge
	closed bool
}

// NewChain returns the chain of a writer that has put no object yet.
func NewChain(w *Writer) *Chain { return &Chain{w: w, from: 1, next: 1} }

// Note takes in an object of the writer before the object enters the caller's map. After an object
// that was not noted, the next Write has to download a map to find the changes.
func (c *Chain) Note(h *Header) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if h.Epoch != c.w.epoch || h.Seq < c.next {
		return
	}
	if h.Seq > c.next {
		c.from = h.Seq
	}
	if c.next = h.Seq + 1; len(h.Extents) > 0 {
		c.changed = h.Seq
	}
	for i := range h.Extents {
		if x := &h.Extents[i]; x.Kind == ExtentZero {
			c.discards = append(c.discards, layers.Discard{Start: x.Offset, End: x.Offset + x.Length, Seq: h.Seq})
		}
	}
	if len(c.discards) > maxDiscards {
		c.discards = joinDiscards(c.discards, 0)
		for gap := uint64(FramePayload); len(c.discards) > maxDiscards/2; gap *= 4 {
			c.discards = joinDiscards(c.discards, gap)
		}
		c.discards = slices.Clone(c.discards) // one object can have added many
	}
}

// joinDiscards sorts ranges, and joins those that are at most gap bytes apart.
func joinDiscards(list []layers.Discard, gap uint64) []layers.Discard {
	slices.SortFunc(list, func(a, b layers.Discard) int { return cmp.Compare(a.Start, b.Start) })
	joined := list[:0]
	for _, d := range list {
		if n := len(joined) - 1; n >= 0 && d.Start <= joined[n].End+gap {
			joined[n].End, joined[n].Seq = max(joined[n].End, d.End), max(joined[n].Seq, d.Seq)
		} else {
			joined = append(joined, d)
		}
	}
	return joined
}

// Distrust makes the next map a whole one that shares nothing, because a layer may be damaged.
func (c *Chain) Distrust() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.distrusts++
}

// Forget makes the next map share only what it can read from the bucket. The caller calls it when the
// bucket may have been exchanged for a copy.
func (c *Chain) Forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forget = true
}

// derivation says how a new map follows from an earlier one.
type derivation struct {
	base     *Manifest // nil for a whole map
	used     layers.EncodedUsage
	noted    bool             // discards has all that was unmapped since base
	discards []layers.Discard // ascending
	same     bool             // nothing has changed since base
}

// Write is Writer.WriteMap for a layered map. table is the volume's at that position, for a snapshot
// too. It may read entries twice. It also returns the bytes of the layers that it uploaded.
func (c *Chain) Write(ctx context.Context, at Checkpoint, entries iter.Seq2[Entry, error], table *SnapshotTable, o MapOptions) (*Manifest, int64, error) {
	m, err := c.w.newMap(at, o)
	if err != nil {
		return nil, 0, err
	}
	m.Layered = true
	c.mu.Lock()
	distrusts := c.distrusts
	c.holdLocked(nil)
	c.dropMergeLocked()
	if c.forget {
		c.last, c.used, c.forget = nil, nil, false
	}
	c.mu.Unlock()
	var d derivation
	if c.last != nil && c.last.Position == m.Position {
		d, distrusts = derivation{base: c.last, used: c.used, same: true}, 0
	} else if distrusts == 0 {
		d, err = c.derive(ctx, m, table)
	}
	var used layers.EncodedUsage
	var uploaded int64
	if err == nil {
		used, uploaded, err = c.store(ctx, m, d, entries)
	}
	if unreadable(err) || errors.Is(err, objectstore.ErrArchived) { // a layer to compare or merge with
		used, uploaded, err = c.store(ctx, m, derivation{}, entries)
	}
	if err != nil {
		return nil, 0, err
	}
	c.last, c.used = m, used // the manifest may arrive even if its put fails
	c.mu.Lock()
	c.distrusts -= distrusts
	c.attempted = true
	c.discards = slices.DeleteFunc(c.discards, func(d layers.Discard) bool { return d.Seq < m.Seq })
	c.mu.Unlock()
	m, err = c.w.publish(ctx, m)
	return m, uploaded, err
}

// derive chooses the map whose layers m will share.
func (c *Chain) derive(ctx context.Context, m *Manifest, t *SnapshotTable) (d derivation, err error) {
	// A flattened clone must not keep its parent's layers alive.
	usable := func(base *Manifest) bool {
		return base != nil && base.Layered && !base.Summed && base.SizeBytes <= m.SizeBytes &&
			(t.Value().Inherits || !slices.ContainsFunc(base.Layers, func(l Layer) bool { return l.Volume != m.Volume }))
	}
	if usable(c.last) {
		d.base, d.used = c.last, c.used
		c.mu.Lock()
		d.noted = c.from <= c.last.Seq && m.Seq <= c.next
		d.same, d.discards = d.noted && c.changed < c.last.Seq, joinDiscards(slices.Clone(c.discards), 0)
		c.mu.Unlock()
	}
	s, found := nearestSnapshot(t)
	if d.noted || !found {
		return d, nil
	}
	b := steady(c.w.b)
	base, err := ReadSnapshot(ctx, b, t.Resolve(m.Volume, s.Position.Epoch), s, c.w.keys)
	if err != nil || !usable(base) {
		return d, err
	}
	used, err := layers.ReadObjectUse(ctx, b, base)
	return derivation{base: base, used: layers.EncodeObjectUse(used)}, err
}

// nearestSnapshot returns the snapshot that the volume's map is probably most like, among those that the
// table keeps alive.
func nearestSnapshot(t *SnapshotTable) (nearest Snapshot, found bool) {
	base := t.Value().Base
	if parent, _ := t.Origin(); t.Value().Inherits && parent.Snapshot == base.Snapshot {
		nearest, found = Snapshot{ID: parent.Snapshot, Position: parent.Position}, true
	}
	for _, s := range t.All() {
		if !s.Deleted && (s.LSN > base.LSN || nearest.ID != base.Snapshot) {
			nearest, found = s, true
		}
	}
	return nearest, found
}

// keptLayers returns how many of the lowest layers of base a new map keeps as they are. It merges the
// others into its own. An entry is thus written a logarithmic number of times.
func keptLayers(base *Manifest, snapshot bool) int {
	keep, above := len(base.Layers), uint64(0)
	for i, l := range slices.Backward(base.Layers) {
		weight := l.Entries + layers.LayerWeight
		if snapshot && above+weight > snapshotMerge {
			break
		}
		// The whole map is also due when discards have left much less of it than its layers hold.
		if above >= layers.MergeRatio*weight || i == 0 && (above >= weight || above+weight > 4*(base.Entries+layers.LayerWeight)) {
			keep = i
		}
		above += weight
	}
	if keep == format.MaxLayers {
		return 0
	}
	return keep
}

// store uploads the layer that m adds, and completes m. It returns m's usage.
func (c *Chain) store(ctx context.Context, m *Manifest, d derivation, entries layers.EntrySeq) (used layers.EncodedUsage, uploaded int64, err error) {
	if d.same {
		m.Layers, m.Entries, m.LiveBytes, format.SumsOf(m).Digest = d.base.Layers, d.base.Entries, d.base.LiveBytes, format.SumsOf(d.base).Digest
		m.Summed = d.base.Summed
		return d.used, 0, nil
	}
	m.Layers, m.Entries, m.LiveBytes, format.SumsOf(m).Digest, m.Attempt = nil, 0, 0, 0, uuid.New()
	b, live := steady(c.w.b), map[Position]uint64{}
	changes := tally(m, layers.Joined(entries, true), live)
	var merged []*layers.LayerHead
	if d.base != nil {
		m.Layers = slices.Clip(d.base.Layers[:keptLayers(d.base, m.Snapshot != uuid.Nil)])
	}
	if len(m.Layers) > 0 {
		if merged, err = layers.ReadHeads(ctx, b, d.base.Layers[len(m.Layers):]); err != nil {
			return nil, 0, err
		}
		if d.noted {
			changes = layers.ChangesSince(d.base.Position, d.discards, changes)
		} else {
			changes = layers.ChangesFrom(layers.EntriesFrom(func(visit func(Entry) error) error { return layers.ReadLayered(ctx, b, d.base, visit) }), changes)
		}
		changes = layers.Joined(layers.LayerEntries(ctx, b, m, merged, changes), false)
	}

	w := layers.NewLayerWriter(ctx, b, m)
	var usage []format.ObjectUse
	if err = w.AddEntries(changes); err == nil {
		usage = layers.SortedUse(live)
		used = layers.EncodeObjectUse(usage)
	}
	if err == nil && len(m.Layers) > 0 {
		usage, err = usageChanges(ctx, b, d.used.Decode(), live, merged, m.Layers[len(m.Layers)-1].Position)
	}
	if err == nil && m.Entries == 0 { // as in LayerStore.extend
		m.Layers = nil
	} else if err == nil && w.Finish(usage) {
		m.Layers = append(m.Layers, w.Layer)
	}
	if err = cmp.Or(w.Puts.Wait(), err); errors.Is(err, objectstore.ErrFull) || errors.Is(err, ErrMapTooLarge) {
		layers.Abandon(ctx, b, w.Layer.Keys())
	}
	return used, int64(w.Layer.Bytes) * format.LayerCopies, err
}

// usageChanges returns the usage of a new layer: the live bytes of the objects for which they differ
// from old, or which the merged layers list. The layers that remain below end at kept.
func usageChanges(ctx context.Context, b objectstore.Bucket, old []format.ObjectUse, live map[Position]uint64, merged []*layers.LayerHead, kept Position) ([]format.ObjectUse, error) {
	changed := maps.Clone(live)
	for _, o := range old {
		if live[o.Position] == o.Bytes {
			delete(changed, o.Position)
		} else {
			changed[o.Position] = live[o.Position]
		}
	}
	for _, h := range merged {
		usage, err := h.ReadUsage(ctx, b)
		if err != nil {
			return nil, err
		}
		for _, o := range usage.Decode() {
			changed[o.Position] = live[o.Position]
		}
	}
	maps.DeleteFunc(changed, func(p Position, bytes uint64) bool { return bytes == 0 && !p.Before(kept) })
	return layers.SortedUse(changed), nil
}
