package volumelog

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/layers"
)

// usageCacheBytes bounds the usage that a UsageCache keeps. Larger layers are read again each time.
const usageCacheBytes = 2 << 20

// UsageCache remembers what the snapshots and checkpoints of one volume refer to, which never
// changes. The zero value is ready for use. Safe for concurrent use.
type UsageCache struct {
	mu        sync.Mutex
	snapshots map[snapshotID][]*cachedSource // lowest first
	sources   map[uuid.UUID]*cachedSource    // by attempt
	bytes     int
	uploads   notedUploads
}

type snapshotID struct {
	id uuid.UUID
	Position
}

type cachedSource struct {
	layers.UsageSource
	usage layers.EncodedUsage // guarded by UsageCache.mu
	known bool                // usage is set
}

// stack returns the sources of m, and remembers them as those of a snapshot if m is one's.
func (c *UsageCache) stack(m *Manifest) (stack []*cachedSource) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.sources == nil {
		c.snapshots, c.sources = map[snapshotID][]*cachedSource{}, map[uuid.UUID]*cachedSource{}
	}
	for _, s := range layers.UsageSources(m) {
		if c.sources[s.Layer.Attempt] == nil {
			c.sources[s.Layer.Attempt] = &cachedSource{UsageSource: s}
		}
		stack = append(stack, c.sources[s.Layer.Attempt])
	}
	if m.Snapshot != uuid.Nil {
		c.snapshots[snapshotID{m.Snapshot, m.Position}] = stack
	}
	return stack
}

func (c *UsageCache) snapshot(ctx context.Context, b objectstore.Bucket, id uuid.UUID, s Snapshot, keys *Keys) ([]*cachedSource, error) {
	c.mu.Lock()
	stack, found := c.snapshots[snapshotID{s.ID, s.Position}]
	c.mu.Unlock()
	if found {
		return stack, nil
	}
	m, err := ReadSnapshot(ctx, b, id, s, keys)
	if err != nil {
		return nil, err
	}
	stack = c.stack(m)
	if n := len(stack); n > 0 && stack[n-1].Flat == nil { // the others are mostly those of older snapshots
		_, err = c.usage(ctx, b, stack[n-1])
	}
	return stack, err
}

func (c *UsageCache) usage(ctx context.Context, b objectstore.Bucket, s *cachedSource) (layers.EncodedUsage, error) {
	c.mu.Lock()
	usage, known := s.usage, s.known
	c.mu.Unlock()
	if known {
		return usage, nil
	}
	usage, err := s.Read(ctx, b)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil && !s.known && c.bytes+usage.Size() <= usageCacheBytes {
		s.usage, s.known, c.bytes = usage, true, c.bytes+usage.Size()
	}
	return usage, err
}

// keepOnly forgets all that the given reaches do not include.
func (c *UsageCache) keepOnly(reaches ...*Reach) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.snapshots, func(s snapshotID, _ []*cachedSource) bool {
		return !slices.ContainsFunc(reaches, func(r *Reach) bool { return r.snapshots[s.Position] })
	})
	c.bytes = 0
	for attempt, s := range c.sources {
		if slices.ContainsFunc(reaches, func(r *Reach) bool { return r.sources[attempt] != nil }) {
			c.bytes += s.usage.Size()
		} else {
			delete(c.sources, attempt)
		}
	}
}

// Reach is what a set of maps needs: manifests, parts, and the data objects of one window.
type Reach struct {
	data        map[Position]use
	sources     map[uuid.UUID]*cachedSource // by attempt
	snapshots   map[Position]bool
	checkpoints map[Position]bool
	upTo        Position // of the newest unreadable snapshot, which may need any object up to there
	history     Position // of the oldest anchor, which needs every log object from there on
}

// use is how the maps of a Reach use the payload of one object.
type use struct {
	most, second uint64 // bytes, in the map that uses the most and in the next one
	holder       int    // the index of the first of those that use the most
}

// Reach finds what some uploaded snapshots of a volume need. It reads only what it has not seen.
func (c *UsageCache) Reach(ctx context.Context, b objectstore.Bucket, id uuid.UUID, snapshots []Snapshot, keys *Keys, w Window) (*Reach, error) {
	return c.reach(ctx, steady(b), id, snapshots, nil, keys, w)
}

func (c *UsageCache) reach(ctx context.Context, b objectstore.Bucket, id uuid.UUID, snapshots []Snapshot, checkpoints []*Manifest, keys *Keys, w Window) (*Reach, error) {
	stacks, errs := make([][]*cachedSource, len(snapshots)), make([]error, len(snapshots))
	var reads errgroup.Group
	reads.SetLimit(fetchWindow / 2)
	for i, s := range snapshots {
		reads.Go(func() error {
			stacks[i], errs[i] = c.snapshot(ctx, b, id, s, keys)
			return nil
		})
	}
	_ = reads.Wait()
	r := &Reach{data: map[Position]use{}, sources: map[uuid.UUID]*cachedSource{}, snapshots: map[Position]bool{}, checkpoints: map[Position]bool{}}
	r.history = format.HistoryStart(snapshots)
	t := useTally{Reach: r, runs: map[Position]useRun{}, load: func(s *cachedSource) ([]format.ObjectUse, error) {
		usage, err := c.usage(ctx, b, s)
		return usage.Within(w), err
	}}
	for i, s := range snapshots {
		err := errs[i]
		if err == nil {
			err = t.add(i, stacks[i])
		}
		switch {
		case err == nil:
			r.snapshots[s.Position] = true
		case !unreadable(err) && !errors.Is(err, objectstore.ErrArchived):
			return nil, fmt.Errorf("snapshot %s: %w", s.Name, err)
		case r.upTo.Before(s.Position):
			r.upTo = s.Position
		}
	}
	for i, m := range checkpoints {
		if err := t.add(len(snapshots)+i, c.stack(m)); err != nil {
			return nil, err
		}
		r.checkpoints[m.Position] = true
	}
	return r, t.add(len(snapshots)+len(checkpoints), nil)
}

// useTally counts the use of objects by a series of maps. Its work follows the layers in which
// consecutive maps differ, not their size.
type useTally struct {
	*Reach
	load  func(*cachedSource) ([]format.ObjectUse, error)
	stack []*cachedSource      // of the last map
	usage [][]format.ObjectUse // of each of them
	runs  map[Position]useRun
}

// useRun is the use of an object by all maps from one on.
type useRun struct {
	bytes uint64
	first int
}

// add takes the map with the given index. The last call adds an empty map.
func (t *useTally) add(index int, stack []*cachedSource) error {
	shared := 0
	for shared < min(len(stack), len(t.stack)) && stack[shared].Layer == t.stack[shared].Layer {
		shared++
	}
	usage := slices.Clone(t.usage[:shared])
	for _, s := range stack[shared:] {
		list, err := t.load(s)
		if err != nil {
			return err
		}
		usage, t.sources[s.Layer.Attempt] = append(usage, list), s
	}
	for _, list := range slices.Concat(t.usage[shared:], usage[shared:]) {
		for _, o := range list {
			t.set(o.Position, lookupUse(usage, o.Position), index)
		}
	}
	t.stack, t.usage = stack, usage
	return nil
}

func lookupUse(layers [][]format.ObjectUse, p Position) uint64 {
	for _, list := range slices.Backward(layers) {
		if i, found := slices.BinarySearchFunc(list, p, format.ObjectUse.Compare); found {
			return list[i].Bytes
		}
	}
	return 0
}

func (t *useTally) set(p Position, bytes uint64, index int) {
	run := t.runs[p]
	if run.bytes == bytes {
		return
	}
	if u := t.data[p]; run.bytes > 0 {
		if run.bytes > u.most {
			u = use{run.bytes, u.most, run.first}
		} else {
			u.second = max(u.second, run.bytes)
		}
		if index-run.first > 1 {
			u.second = max(u.second, run.bytes)
		}
		t.data[p] = u
	}
	if t.runs[p] = (useRun{bytes, index}); bytes == 0 {
		delete(t.runs, p)
	}
}

// Complete reports whether all snapshots could be read.
func (r *Reach) Complete() bool { return r.upTo.IsZero() }

// Objects yields the data objects that the maps need.
func (r *Reach) Objects() iter.Seq[Position] { return maps.Keys(r.data) }

// Layers returns the layers of the maps, and the manifests that have none.
func (r *Reach) Layers() (layers []Layer, flat []*Manifest) {
	for _, s := range r.sources {
		if s.Flat == nil {
			layers = append(layers, s.Layer)
		} else {
			flat = append(flat, s.Flat)
		}
	}
	return layers, flat
}

func (r *Reach) has(o *StoredObject) bool {
	switch {
	case o.mayBelongTo(r.upTo), r.inHistory(o):
		return true
	case o.Role == RoleData:
		return r.data[o.Position].most > 0
	case o.Role == RolePart:
		return r.sources[attemptOf(o.Key)] != nil
	case o.Role == RoleManifest && strings.Contains(o.Key, "/snapshot/"):
		return r.snapshots[o.Position]
	}
	return o.Role == RoleManifest && r.checkpoints[o.Position]
}

func (r *Reach) inHistory(o *StoredObject) bool {
	return o.Role == RoleData && !r.history.IsZero() && !o.Position.Before(r.history)
}

// attemptOf returns the attempt in the key of a part.
func attemptOf(key string) uuid.UUID {
	attempt, _ := uuid.Parse(path.Base(path.Dir(key)))
	return attempt
}

// mayBelongTo reports whether a snapshot at the given position can need o.
func (o *StoredObject) mayBelongTo(snapshot Position) bool {
	return o.Role != RoleOther && (o.Position.Before(snapshot) || o.Position == snapshot && o.Role != RoleData)
}
