package volumelog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/layers"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// ReadSnapshot reads the manifest of an uploaded snapshot, and authenticates it unless keys is nil.
func ReadSnapshot(ctx context.Context, b objectstore.Bucket, id uuid.UUID, s Snapshot, keys *Keys) (*Manifest, error) {
	m, err := readManifestAt(ctx, steady(b), SnapshotKey(id, s.Position), keys)
	if err == nil && m.Snapshot != s.ID {
		return nil, corruptf("%s belongs to snapshot %v instead of %v", m.Key(), m.Snapshot, s.ID)
	}
	return m, err
}

// CheckSnapshot reads the map of a snapshot from the table t, and checks that its objects exist.
func CheckSnapshot(ctx context.Context, b objectstore.Bucket, m *Manifest, t *SnapshotTable) error {
	return CheckRollback(ctx, layers.NewMemoryChecker(b), m, t, nil)
}

// CheckRollback is CheckSnapshot for a volume whose map rests on current, which may be nil. A rollback
// adds no risk to the layers that it keeps.
func CheckRollback(ctx context.Context, c *MapChecker, m *Manifest, t *SnapshotTable, current *Stack) error {
	objects, err := c.CheckBeside(ctx, m, current)
	if err != nil {
		return err
	}
	w := &walker{b: c.Bucket(), id: m.Volume, snapshots: t}
	missing, err := w.missingData(ctx, &Inventory{Bucket: w.b}, objects)
	if len(missing) > 0 {
		return missing[0].Err
	}
	return err
}

// ReadSnapshotTable returns the table at the end of the volume's log. It writes nothing, so it is
// safe beside a live owner. With an error it returns the last table that it could read.
func ReadSnapshotTable(ctx context.Context, b objectstore.Bucket, id uuid.UUID, keys *Keys) (*SnapshotTable, error) {
	w := &walker{b: steady(b), id: id, replay: Replay{Keys: keys}}
	err := w.checkTombstone(ctx)
	if err == nil {
		err = w.readTable(ctx)
	}
	if err == nil && w.attributes == (Attributes{}) {
		err = fmt.Errorf("%w: %v", ErrNoVolume, id)
	}
	return w.snapshots, err
}

// readTable walks the whole log without reading any map.
func (w *walker) readTable(ctx context.Context) error {
	w.maxEpoch, w.maxGeneration, w.skipEntries = math.MaxUint64, math.MaxUint64, true
	if err := w.load(ctx); err != nil {
		return err
	}
	return w.walk(ctx, math.MaxUint64, nil)
}

// replacesMap reports whether h is a rollback or the first object of a clone.
func replacesMap(h *Header) bool { return h.Snapshots != nil && h.Snapshots.Base.LSN == h.LastLSN }

// takeBase accepts the object at pos, which replaces the map with that of a snapshot.
func (w *walker) takeBase(ctx context.Context, h *Header) error {
	base := h.Snapshots.Base
	owner := h.Snapshots.Resolve(w.id, base.Position.Epoch)
	source, err := ReadSnapshot(ctx, w.b, owner, Snapshot{ID: base.Snapshot, Position: base.Position}, w.replay.Keys)
	if err == nil && w.probeBases {
		err = ReadCheckpoint(ctx, w.b, source, func(Entry) error { return nil })
	}
	if err == nil {
		err = w.loadBase(ctx, h, source)
	}
	if !errors.Is(err, objectstore.ErrNotFound) {
		return err
	}
	err = w.gap(ctx, "object %v needs a snapshot: %v", w.pos, err) // collected, if a checkpoint has come since
	if beginsClone := h.Seq == 0 && owner != w.id; beginsClone && errors.Is(err, ErrGap) {
		return fmt.Errorf("%w: %w: copy its parent, volume %v, to this bucket too, or again", ErrGap, ErrNoOrigin, owner)
	}
	return err
}

func (w *walker) loadBase(ctx context.Context, h *Header, source *Manifest) error {
	return w.replaceMap(ctx, &Manifest{
		Volume: w.id, Position: Position{Epoch: h.Epoch, Seq: h.Seq + 1}, Generation: h.Generation, Writer: h.Writer, LSN: h.LastLSN,
		Time: h.Time, Attributes: h.Attributes, Format: Format3, Entries: source.Entries, Snapshots: h.Snapshots,
	}, source)
}

// checkSnapshots reads the manifests of the volume's snapshots, and returns the damaged ones. Unless
// skipEntries is set, it also reads their maps and adds the objects that they refer to.
func (w *walker) checkSnapshots(ctx context.Context, objects map[Position]bool) (damaged []Damage, err error) {
	type result struct {
		manifest *Manifest
		err      error
	}
	all, checker := w.snapshots.All(), cmp.Or(w.checker, layers.NewMemoryChecker(w.b))
	err = request.ReadAhead(ctx, len(all), func(ctx context.Context, i int) (r result, _ error) {
		r.manifest, r.err = ReadSnapshot(ctx, w.b, w.id, all[i], w.replay.Keys)
		return r, nil
	}, func(i int, r result) error {
		if r.err == nil && !w.skipEntries {
			var needed map[Position]bool
			needed, r.err = checker.Check(ctx, r.manifest)
			maps.Copy(objects, needed)
		}
		if !unreadable(r.err) {
			return r.err
		}
		damaged = append(damaged, Damage{SnapshotKey(w.id, all[i].Position), corruptf("snapshot %q: %v", all[i].Name, r.err)})
		return nil
	})
	if err != nil {
		return nil, err
	}
	return damaged, nil
}

// audit returns the missing objects that the map and the snapshots need, and the corrupt ones among
// those of ancestors, which a listing of the volume does not show.
func (w *walker) audit(ctx context.Context, inventory *Inventory) ([]Damage, error) {
	if w.skipEntries {
		return nil, nil
	}
	damaged, err := w.checkSnapshots(ctx, w.referenced)
	if err != nil {
		return nil, err
	}
	for p := range w.referenced {
		id := w.snapshots.Resolve(w.id, p.Epoch)
		if id == w.id || w.verified[objectID{id, p}] {
			continue
		}
		kind, err := Reader{Keys: w.replay.Keys}.verifyObject(ctx, w.b, id, p)
		if err == nil && kind != KindData {
			err = orThinned(ctx, w.b, id, p, objectstore.ErrNotFound, func(t *thinObject, _ objectstore.Info) error {
				_, err := t.read(ctx, w.b, w.replay.Keys)
				return err
			})
		}
		if errors.Is(err, objectstore.ErrCorrupt) { // missingData reports the missing ones
			damaged = append(damaged, Damage{LogKey(id, p), err})
		} else if err != nil && !unreadable(err) {
			return nil, err
		} else {
			w.verified[objectID{id, p}] = true
		}
	}
	missing, err := w.missingData(ctx, inventory, w.referenced)
	return append(damaged, missing...), err
}
