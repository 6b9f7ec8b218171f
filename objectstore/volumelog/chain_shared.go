package volumelog

import (
	"context"
	"errors"
	"iter"
	"math"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/layers"
)

// SharedMap is a caller's map at one position: an overlay of changes over a base of layers.
type SharedMap struct {
	Store *LayerStore
	Base  *Stack // nil if the overlay is the whole map
	// Changes yields what the objects from a position on have changed, with zero entries for discards.
	// The position is zero for all changes over Base, or that of a manifest for which Follows is true.
	Changes func(since Position) iter.Seq2[Entry, error]
	// Follows reports whether the overlay holds all changes since a map of the volume's own log.
	Follows func(*Manifest) bool
}

// merge is a layer that replaces several, and that no manifest refers to yet.
type merge struct {
	from []Layer
	to   *Stack // the same map with fewer layers; nil until it is stored
}

// WriteShared is Write for a summed map, which needs format level 5. Its cost follows the changes. The
// caller releases the result. "Shared maps" in DESIGN.md says which layers it may share.
func (c *Chain) WriteShared(ctx context.Context, at Checkpoint, s SharedMap, table *SnapshotTable, o MapOptions) (_ *Stack, uploaded int64, err error) {
	m, err := c.w.newMap(at, o)
	if err != nil {
		return nil, 0, err
	}
	c.mu.Lock()
	distrusts, forget, pending := c.distrusts, c.forget, c.merge
	c.forget = false
	if pending.to.Retain(); m.Snapshot == uuid.Nil || forget || distrusts > 0 { // R16
		c.dropMergeLocked()
	}
	c.mu.Unlock()
	defer pending.to.Release()

	var stack *Stack
	switch last := c.last; {
	case last != nil && last.Position == m.Position && !forget:
		m.Layered, m.Summed, m.Layers, m.Entries, m.LiveBytes, format.SumsOf(m).Digest = true, last.Summed, last.Layers, last.Entries, last.LiveBytes, format.SumsOf(last).Digest
		stack, distrusts = s.Store.Open(c.w.b, m), 0
	case distrusts == 0:
		stack, uploaded, err = c.storeChanges(ctx, m, s, table, pending, forget)
	}
	if distrusts > 0 || unreadable(err) || errors.Is(err, objectstore.ErrArchived) {
		stack, uploaded, err = layers.Extend(ctx, s.Store, c.w.b, m, s.Base, 0, s.Changes(Position{}))
	}
	c.mu.Lock()
	if err != nil {
		c.forget = c.forget || forget
		c.mu.Unlock()
		return nil, 0, err
	}
	if m.Summed { // otherwise it repeats an attempt of Write
		c.used = nil
	}
	c.last, c.attempted, c.distrusts = stack.Manifest(), true, c.distrusts-distrusts // the manifest may arrive even if its put fails
	c.holdLocked(stack)
	c.mu.Unlock()
	if _, err := c.w.publish(ctx, m); err != nil {
		stack.Release()
		return nil, uploaded, err
	}
	return stack, uploaded, nil
}

// storeChanges completes m with the layers that it may share, and one more.
func (c *Chain) storeChanges(ctx context.Context, m *Manifest, s SharedMap, t *SnapshotTable, pending merge, forget bool) (*Stack, int64, error) {
	latest, safe, err := c.predecessor(ctx, forget)
	if err != nil {
		return nil, 0, err
	}
	start, since := *s.Base.Manifest(), Position{}
	if latest != nil && latest.Summed && s.Follows(latest) {
		start, since = *latest, latest.Position
	}
	floor := 0
	if n := len(pending.from); n > 0 && !forget && n <= len(start.Layers) && slices.Equal(start.Layers[:n], pending.from) {
		if floor = n; pending.to != nil {
			start.Layers, safe, floor = slices.Concat(pending.to.Manifest().Layers, start.Layers[n:]), slices.Concat(safe, pending.to.Manifest().Layers), 0
		}
	}
	shared := func() int {
		// A flattened clone must not keep its parent's layers alive.
		if i := slices.IndexFunc(start.Layers, func(l Layer) bool { return !slices.Contains(safe, l) || l.Volume != m.Volume && !t.Value().Inherits }); i >= 0 {
			return i
		}
		return len(start.Layers)
	}
	for _, snapshot := range holdersOf(t, s.Base.Manifest()) {
		if shared() == len(start.Layers) {
			break
		}
		held, err := ReadSnapshot(ctx, c.w.b, t.Resolve(m.Volume, snapshot.Position.Epoch), snapshot, c.w.keys)
		if err != nil {
			return nil, 0, err
		}
		safe = slices.Concat(safe, held.Layers)
	}
	base := s.Store.Open(c.w.b, &start)
	defer base.Release()
	return layers.Extend(ctx, s.Store, c.w.b, m, base, min(shared(), layers.UnmergedLayers(&start, m.Volume, floor, layers.QuickMergeLimit(s.Store))), s.Changes(since))
}

// predecessor returns the latest stored map, or nil, and those of its layers that the next may share.
func (c *Chain) predecessor(ctx context.Context, forget bool) (latest *Manifest, safe []Layer, err error) {
	if c.last != nil && !forget {
		return c.last, c.last.Layers, nil
	}
	all, err := ListCheckpoints(ctx, c.w.b, c.w.id)
	if err != nil || len(all) == 0 {
		return nil, nil, err
	}
	if latest, err = ReadCheckpointManifest(ctx, c.w.b, c.w.id, all[len(all)-1], c.w.keys); err != nil {
		return nil, nil, err
	}
	for _, l := range latest.Layers {
		if c.last != nil && slices.Contains(c.last.Layers, l) || !c.attempted && format.IsSummed(&l) { // R4, R15
			safe = append(safe, l)
		}
	}
	return latest, safe, nil
}

// ReadCheckpointManifest reads the manifest of the checkpoint at p, and authenticates it unless keys is nil.
func ReadCheckpointManifest(ctx context.Context, b objectstore.Bucket, id uuid.UUID, p Position, keys *Keys) (*Manifest, error) {
	return readManifestAt(ctx, steady(b), checkpointKey(id, p), keys)
}

// holdersOf returns the snapshots that the table keeps alive, and that probably have layers of m.
func holdersOf(t *SnapshotTable, m *Manifest) (list []Snapshot) {
	for _, s := range t.All() {
		if s.ID == m.Snapshot && !s.Deleted {
			list = append(list, s)
		}
	}
	if s, found := nearestSnapshot(t); found {
		list = append(list, s)
	}
	if parent, _ := t.Origin(); t.Value().Inherits {
		list = append(list, Snapshot{ID: parent.Snapshot, Position: parent.Position})
	}
	return list
}

// Merge merges the layers of the latest summed map, if that is due and too much for WriteShared. The
// next maps use the result. Snapshots may be written meanwhile, but no checkpoint, which would expose
// the new layer to collection. It returns the bytes uploaded.
func (c *Chain) Merge(ctx context.Context, at Checkpoint, store *LayerStore) (int64, error) {
	c.mu.Lock()
	base, from := c.held, c.held.Manifest()
	keep := layers.UnmergedLayers(from, c.w.id, 0, math.MaxUint64)
	if !from.Summed || c.merge.from != nil || c.forget || c.distrusts > 0 || !from.Before(at.Position) || keep == layers.UnmergedLayers(from, c.w.id, 0, layers.QuickMergeLimit(store)) {
		c.mu.Unlock()
		return 0, nil
	}
	base.Retain()
	c.merge.from = from.Layers
	c.mu.Unlock()
	defer base.Release()

	var merged *Stack
	var uploaded int64
	m, err := c.w.newMap(at, MapOptions{SizeBytes: from.SizeBytes})
	if err == nil {
		merged, uploaded, err = layers.Extend(ctx, store, c.w.b, m, base, keep, layers.EntriesOf(nil))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil && (format.SumsOf(m).Digest != format.SumsOf(from).Digest || m.Entries != from.Entries) {
		err = corruptf("the layers of %s do not add up to its map", from.Key())
		c.distrusts++
	}
	if c.merge.to = merged; err != nil || c.merge.from == nil {
		c.dropMergeLocked()
	} else {
		layers.CountMerge(store)
	}
	return uploaded, err
}

// WouldDropMerge reports whether a checkpoint at p would waste the result of Merge, because it has to
// repeat the layers of a snapshot at the same position.
func (c *Chain) WouldDropMerge(p Position) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.merge.to != nil && c.held.Manifest().Position == p
}

func (c *Chain) dropMergeLocked() {
	c.merge.to.Release()
	c.merge = merge{}
}

// holdLocked keeps the local copy of the latest map, which may be nil.
func (c *Chain) holdLocked(s *Stack) {
	if c.closed {
		s = nil
	}
	s.Retain()
	c.held.Release()
	c.held = s
}

// Close releases the local copies of layers that the chain holds.
func (c *Chain) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	c.holdLocked(nil)
	c.dropMergeLocked()
}
