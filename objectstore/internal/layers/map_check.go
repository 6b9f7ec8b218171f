package layers

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// checkerMemoryBytes holds about eight million entries. A checker without files reads parts of a
// larger map again.
const checkerMemoryBytes = 64 << 20

// MapChecker checks stored maps. It reads each layer from the bucket once, however many maps share it,
// and works on the copy in its store from then on. One goroutine uses it, and closes it.
type MapChecker struct {
	// OnRepair, if set, makes the checker read both copies of a layer and replace an unreadable one. It
	// gets the results of Layer.Repair.
	OnRepair func(repaired int, err error)

	store  *LayerStore
	b      objectstore.Bucket
	read   map[Layer]error // nil, or the damage
	counts map[stackedLayer]*layerCount
	last   *Stack // keeps the copies that the next map is likely to share
}

// stackedLayer is a layer over certain others.
type stackedLayer struct {
	Layer
	below *layerCount
}

// layerCount is the effect of a layer on the sums of the map below it.
type layerCount struct {
	delta *summary
	// If these entries are valid in a manifest, all are.
	highestLSN, newestObject, last Entry
}

// NewChecker returns a checker of the maps in b. The store's copies never count as evidence.
func (s *LayerStore) NewChecker(b objectstore.Bucket) *MapChecker {
	return &MapChecker{store: s, b: request.Steady(b), read: map[Layer]error{}, counts: map[stackedLayer]*layerCount{}}
}

func NewMemoryChecker(b objectstore.Bucket) *MapChecker {
	return NewLayerStore(NoFiles{}, checkerMemoryBytes).NewChecker(b)
}

// Close releases the copies of the last map's layers.
func (c *MapChecker) Close() { c.hold(nil) }

func (c *MapChecker) hold(s *Stack) *Stack {
	c.last.Release()
	c.last = s
	return s
}

// ForgetDamage makes later checks read the damaged layers again.
func (c *MapChecker) ForgetDamage() {
	maps.DeleteFunc(c.read, func(_ Layer, damage error) bool { return damage != nil })
}

// Check finds the damage that ReadCheckpoint and ReadUsage would, and returns the data objects that m
// needs. A summed snapshot costs what it does not share with earlier maps. Other maps are recounted whole.
func (c *MapChecker) Check(ctx context.Context, m *Manifest) (objects map[Position]bool, err error) {
	if objects = map[Position]bool{}; !m.Layered {
		return objects, AddReferences(ctx, c.b, m, objects)
	}
	s := c.hold(c.store.Open(c.b, m))
	if err := c.readLayers(ctx, s, 0); err != nil {
		return nil, err
	}
	count := s.recount
	if m.Summed && m.Snapshot != uuid.Nil {
		count = func(ctx context.Context) (*summary, error) { return c.addUp(ctx, s) }
	}
	sums, err := count(ctx)
	if err != nil {
		return nil, err
	}
	if uint64(sums.entries) != m.Entries || sums.digest != format.SumsOf(m).Digest {
		return nil, request.Corruptf("the layers of %s do not add up to its map", m.Key())
	}
	stated, err := s.statedUsage(ctx)
	if err == nil && m.Summed {
		err = sums.matches(m, stated)
	}
	return positionsOf(stated, sums.objects), err
}

// Bucket returns the bucket that c reads.
func (c *MapChecker) Bucket() objectstore.Bucket { return c.b }

// CheckBeside is Check for a node whose map rests on current, which may be nil. If the node has the
// layers that m shares with it, those need only exist in the bucket.
func (c *MapChecker) CheckBeside(ctx context.Context, m *Manifest, current *Stack) (map[Position]bool, error) {
	if kept := sharedLayers(m, current.Manifest()); kept > 0 && current.lowest(kept).Local() {
		return c.checkAbove(ctx, m, kept)
	}
	return c.Check(ctx, m)
}

// checkAbove reads the layers of m from floor on, and lists the others.
func (c *MapChecker) checkAbove(ctx context.Context, m *Manifest, floor int) (objects map[Position]bool, err error) {
	s := c.hold(c.store.Open(c.b, m))
	if _, err := ReadHeads(ctx, c.b, m.Layers[:floor]); err != nil { // a load needs them
		return nil, err
	}
	for _, l := range m.Layers[:floor] {
		if l.Objects > 1 && err == nil {
			err = format.CheckListed(ctx, &l, c.b)
		}
	}
	if err == nil {
		err = c.readLayers(ctx, s, floor)
	}
	if err != nil {
		return nil, err
	}
	stated, err := s.statedUsage(ctx)
	return positionsOf(stated), err
}

func positionsOf(all ...map[Position]ObjectUsage) map[Position]bool {
	positions := make(map[Position]bool, len(all[0]))
	for _, usage := range all {
		for p := range usage {
			positions[p] = true
		}
	}
	return positions
}

// readLayers reads the layers from floor on, skipping those already read. It continues after
// damage, so that every layer is repaired.
func (c *MapChecker) readLayers(ctx context.Context, s *Stack, floor int) (damage error) {
	for level := floor; level < len(s.layers); level++ {
		err, known := c.read[s.m.Layers[level]]
		if !known {
			if err = c.readLayer(ctx, s, level); err != nil && !request.Unreadable(err) {
				return err
			}
			c.read[s.m.Layers[level]] = err
		}
		damage = cmp.Or(damage, err)
	}
	return damage
}

func (c *MapChecker) readLayer(ctx context.Context, s *Stack, level int) error {
	l := &s.m.Layers[level]
	if c.OnRepair != nil {
		var repaired atomic.Int64
		err := s.copyLayer(ctx, level, format.LayerRepairer(l, c.b, &repaired))
		if c.OnRepair(int(repaired.Load()), err); !errors.Is(err, objectstore.ErrArchived) { // perhaps only the second copy is
			return err
		}
	}
	return s.copyLayer(ctx, level, func(ctx context.Context, object uint32, magic string, sum [sha256.Size]byte) ([]byte, error) {
		return format.ReadLayerObject(ctx, l, c.b, object, magic, sum)
	})
}

// copyLayer gets all objects of a layer from read, checks their entries, and leaves them in the store.
func (s *Stack) copyLayer(ctx context.Context, level int, read format.ObjectReader) error {
	ref, local := &s.m.Layers[level], s.layers[level]
	h, err := headFrom(ctx, ref, read)
	if err != nil {
		return err
	}
	if h = local.store.scaled(h); local.localHead(ref) == nil {
		local.head.Store(h)
	}
	return h.eachObject(ctx, read, func(p *LayerPart, body []byte) error {
		slot, err := p.newSlot(s.m, body)
		if err == nil && !local.complete.Load() && local.writeAt(slot, p.slotAt) != nil {
			p.cacheSlot(&local.store.cache, slot)
		}
		return err
	})
}

// recount returns the sums of the map from all its entries.
func (s *Stack) recount(ctx context.Context) (*summary, error) {
	sums := newSummary()
	var ordered format.MapDigest
	for e, err := range sums.counted(s.Entries(ctx, EntriesOf(nil))) {
		if err == nil {
			err = cmp.Or(checkStoredEntry(s.m, &e), ctx.Err())
		}
		if err != nil {
			return nil, err
		}
		ordered.Add(&e)
	}
	if !s.m.Summed {
		sums.digest = ordered
	}
	return sums, nil
}

// checkStoredEntry validates an entry of a layer that m refers to.
func checkStoredEntry(m *Manifest, e *Entry) error {
	if err := format.ValidateEntry(m, e, 0); err != nil {
		return request.Corruptf("%s: %v", m.Key(), err)
	}
	return nil
}

// addUp returns the sums of a summed map from the effects of its layers, each of which it counts once.
func (c *MapChecker) addUp(ctx context.Context, s *Stack) (_ *summary, err error) {
	sums := newSummary()
	var count *layerCount
	for level, l := range s.m.Layers {
		key := stackedLayer{l, count}
		if count = c.counts[key]; count == nil {
			if count, err = s.countLayer(ctx, level); err != nil {
				return nil, err
			}
			c.counts[key] = count
		}
		for _, e := range []Entry{count.highestLSN, count.newestObject, count.last} {
			if err := checkStoredEntry(s.m, &e); e.Length > 0 && err != nil {
				return nil, err
			}
		}
		sums.entries, sums.bytes, sums.digest = sums.entries+count.delta.entries, sums.bytes+count.delta.bytes, sums.digest+count.delta.digest
		for p, change := range count.delta.objects {
			sums.objects[p] = sums.objects[p].plus(change)
		}
	}
	maps.DeleteFunc(sums.objects, func(_ Position, u ObjectUsage) bool { return u.Bytes == 0 && u.Extents == 0 })
	return sums, nil
}

func (s *Stack) countLayer(ctx context.Context, level int) (*layerCount, error) {
	count := &layerCount{delta: newSummary()}
	for e, err := range s.lowest(level).countChanges(ctx, s.lowest(level+1).unshared(ctx, level, 0), count.delta) {
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return nil, err
		}
		if count.last = e; e.LSN >= count.highestLSN.LSN {
			count.highestLSN = e
		}
		if count.newestObject.Location.Position().Before(e.Location.Position()) {
			count.newestObject = e
		}
	}
	return count, nil
}

// statedUsage returns the objects that the layers list as used.
func (s *Stack) statedUsage(ctx context.Context) (map[Position]ObjectUsage, error) {
	stated := map[Position]ObjectUsage{}
	for level := range s.layers {
		var listed []Position
		err := s.lowest(level+1).eachUsage(ctx, level, func(format.Window) bool { return true }, func(p Position, u ObjectUsage) {
			listed, stated[p] = append(listed, p), u
		})
		if err != nil {
			return nil, err
		}
		if !slices.IsSortedFunc(listed, Position.Compare) || len(slices.Compact(listed)) < len(listed) {
			return nil, request.Corruptf("the usage in %s is out of order", format.LayerKey(&s.m.Layers[level], 0, 0))
		}
	}
	maps.DeleteFunc(stated, func(_ Position, u ObjectUsage) bool { return u.Bytes == 0 })
	return stated, nil
}

// AddReferences reads all parts of a manifest, and adds the objects that it refers to.
func AddReferences(ctx context.Context, b objectstore.Bucket, m *Manifest, objects map[Position]bool) error {
	usage, err := ReadUsage(ctx, b, m)
	if err != nil {
		return err
	}
	for p := range usage {
		objects[p] = true
	}
	return ReadCheckpoint(ctx, b, m, func(Entry) error { return nil })
}
