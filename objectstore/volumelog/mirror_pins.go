package volumelog

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// A parent's log releases a pin on evidence in the source. The copy may still have the clone, so it
// gets a mark before it gets that part of the log:
//
//	volumes/<parent>/pinned/<position of the snapshot>/<clone>
//
// Collection, purges and restores treat such a kept pin like one in the log. It needs format level 5.

func keptPinPrefix(id uuid.UUID) string { return volumePrefix(id) + "pinned/" }

func keptPinKey(id uuid.UUID, p Pin) string {
	return keptPinPrefix(id) + p.Snapshot.Path() + "/" + p.Clone.String()
}

// parseKeptPin assumes that the snapshot inherits, which can only keep more data.
func parseKeptPin(id uuid.UUID, key string) (Pin, bool) {
	name := strings.TrimPrefix(key, keptPinPrefix(id))
	at, _ := parsePosition(path.Dir(name))
	clone, _ := uuid.Parse(path.Base(name))
	p := Pin{Clone: clone, Snapshot: at, Inherits: true}
	return p, keptPinKey(id, p) == key
}

func listKeptPins(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (pins []Pin, err error) {
	keys, err := keysFrom(ctx, b, keptPinPrefix(id))
	for _, key := range keys {
		if p, ok := parseKeptPin(id, key); ok {
			pins = append(pins, p)
		}
	}
	return pins, err
}

// withKeptPins returns t with a deleted snapshot for each kept pin that it lacks.
func withKeptPins(ctx context.Context, b objectstore.Bucket, id uuid.UUID, t *SnapshotTable) (*SnapshotTable, error) {
	kept, err := listKeptPins(ctx, b, id)
	next, logged := t.Value(), t.Pins()
	next.Snapshots = slices.Clip(next.Snapshots)
	for _, p := range kept {
		if !pinsClone(logged, p.Clone) {
			next.Snapshots = append(next.Snapshots, Snapshot{Position: p.Snapshot, Clones: []uuid.UUID{p.Clone}, Deleted: true, Inherits: p.Inherits})
		}
	}
	return &next, err
}

func pinsClone(pins []Pin, clone uuid.UUID) bool {
	return slices.ContainsFunc(pins, func(p Pin) bool { return p.Clone == clone })
}

// pinHoldsIn is the opposite of released, except that it cancels no clone.
func pinHoldsIn(ctx context.Context, p Pin, b objectstore.Bucket) (bool, error) {
	released, err := pinReleased(ctx, p, dryRun{b})
	if unreadable(err) || errors.Is(err, errDryRun) {
		return true, nil
	}
	return !released, err
}

func putKeptPin(ctx context.Context, b objectstore.Bucket, id uuid.UUID, p Pin) error {
	return putMark(ctx, b, keptPinKey(id, p), "a clone in this bucket needs this snapshot")
}

// keepPin marks a pin if the bucket has its clone, and that still needs it.
func keepPin(ctx context.Context, b objectstore.Bucket, id uuid.UUID, p Pin) error {
	if found, err := Exists(ctx, b, p.Clone); err != nil || !found {
		return err
	}
	if holds, err := pinHoldsIn(ctx, p, b); err != nil || !holds {
		return err
	}
	return putKeptPin(ctx, b, id, p)
}

// KeepPins makes the pins that a copy of a volume has now hold until their clones are purged or
// flattened in that copy, whatever log is added to it. It skips those that the volume's current table
// has. It needs format level 5.
func KeepPins(ctx context.Context, b objectstore.Bucket, id uuid.UUID, current *SnapshotTable) error {
	return eachRelease(ctx, steady(b), id, current, func(p Pin) error { return keepPin(ctx, steady(b), id, p) })
}

// eachRelease visits the pins that a copy of a volume has, and its current table lacks.
func eachRelease(ctx context.Context, b objectstore.Bucket, id uuid.UUID, current *SnapshotTable, visit func(Pin) error) error {
	if manifests, err := b.List(ctx, format.SnapshotPrefix(id), "", 1); len(manifests) == 0 {
		return err
	}
	pins, err := readPins(ctx, b, id)
	if err != nil && !unreadable(err) && !errors.Is(err, ErrNoVolume) {
		return err
	}
	for _, p := range DroppedPins(pins, current.Pins()) {
		if err := visit(p); err != nil {
			return err
		}
	}
	return nil
}

// ErrPinNeeded means that a copy cannot take the release of a pin, because the clone lives on there.
var ErrPinNeeded = errors.New("was restored in the copy, and would lose its pin")

// CheckReleases replaces KeepPins where pins cannot be kept. It returns ErrPinNeeded for a clone that
// is Owned in the copy, or that has an owner there which From never had. From may be nil.
func (b *Pair) CheckReleases(ctx context.Context, id uuid.UUID, current *SnapshotTable) error {
	return eachRelease(ctx, steady(b.To), id, current, func(p Pin) error { return b.checkRelease(ctx, id, p) })
}

func (b *Pair) checkRelease(ctx context.Context, id uuid.UUID, p Pin) error {
	to := steady(b.To)
	if kept, err := exists(ctx, to, keptPinKey(id, p)); kept || err != nil {
		return err
	}
	if holds, err := pinHoldsIn(ctx, p, to); !holds || err != nil {
		return err
	}
	var err error
	if b.From != nil {
		err = b.checkNotRestored(ctx, p.Clone)
	}
	if errors.Is(err, ErrDiverged) || b.Owned != nil && b.Owned(p.Clone) {
		return fmt.Errorf("its clone %s %w: flatten or purge that clone, or its own clones if it is purged; a mirror keeps the pin once the upgrade is finalized", p.Clone, ErrPinNeeded)
	} else if err != nil && !unreadable(err) && !errors.Is(err, ErrPurged) {
		return err
	}
	pins, err := readPins(ctx, to, p.Clone)
	if unreadable(err) || errors.Is(err, ErrNoVolume) || errors.Is(err, ErrPurged) {
		err = nil
	}
	for _, q := range pins { // they depend on this pin too
		if err == nil && q.Inherits && q.Snapshot.Epoch > p.Snapshot.Epoch {
			err = b.checkRelease(ctx, id, q)
		}
	}
	return err
}

func (b *Pair) keepsPins() bool { return b != nil && b.KeepsPins != nil && b.KeepsPins() }

// spareKeptPins marks what kept pins need as pinned, in every version: the source thins objects
// without regard to them. The mark of a released pin is dead.
func (c *Collector) spareKeptPins(ctx context.Context, s *Survey, w Window) error {
	id := c.w.id
	isMark := func(o StoredObject) bool {
		return o.Role == RoleOther && strings.HasPrefix(o.Key, keptPinPrefix(id))
	}
	if w.To.IsZero() && !slices.ContainsFunc(s.Objects, isMark) { // the marks sort into the last window
		return nil
	}
	pins, err := listKeptPins(ctx, c.b, id)
	if err != nil || len(pins) == 0 {
		return err
	}
	var snapshots []Snapshot
	released := map[string]bool{}
	for _, p := range pins {
		if holds, err := pinHoldsIn(ctx, p, c.b); err != nil {
			return err
		} else if !holds {
			released[keptPinKey(id, p)] = true
			continue
		} else if n := len(snapshots); n > 0 && snapshots[n-1].Position == p.Snapshot {
			continue
		}
		snapshot := Snapshot{Name: p.Snapshot.String(), Position: p.Snapshot}
		// Without its ID the snapshot counts as unreadable, and keeps all earlier objects.
		if m, err := readManifestAt(ctx, c.b, SnapshotKey(id, p.Snapshot), nil); err == nil {
			snapshot.ID = m.Snapshot
		}
		snapshots = append(snapshots, snapshot)
	}
	needed, err := new(UsageCache).reach(ctx, c.b, id, snapshots, nil, nil, w)
	if err != nil {
		return err
	}
	for i := range s.Objects {
		if o := &s.Objects[i]; needed.has(o) {
			o.Pinned, o.Dead, o.Superseded, o.SnapshotBytes, o.SharedBytes = true, false, false, 0, 0
		} else if released[o.Key] {
			o.Dead = true
		}
	}
	return nil
}

// readRestoreTable returns a clone's ancestors, and whether a restore needs them. A flatten counts
// only once a checkpoint has it, because a restore begins at the checkpoint.
func readRestoreTable(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (*SnapshotTable, error) {
	t, err := ReadSnapshotTable(ctx, b, id, nil)
	if err != nil {
		return t, err
	}
	if parent, needed := t.Origin(); needed || parent.Volume == uuid.Nil {
		return t, nil
	}
	w := &walker{b: steady(b), id: id, maxEpoch: math.MaxUint64, maxGeneration: math.MaxUint64, skipEntries: true}
	err = w.load(ctx)
	_, needed := w.snapshots.Origin()
	return &SnapshotTable{Ancestors: t.Ancestors, Inherits: needed || w.loaded == nil}, err
}

// Unpinned returns the ancestors of a clone in the copy if one of them lacks its pin there. That
// happens below format level 5. Nothing of them may be deleted while the clone remains.
func (b *Pair) Unpinned(ctx context.Context, clone uuid.UUID) (ancestors []uuid.UUID, err error) {
	to := steady(b.To)
	t, err := readRestoreTable(ctx, to, clone)
	if errors.Is(err, ErrPurged) || errors.Is(err, ErrNoVolume) {
		return nil, nil
	} else if err != nil && !unreadable(err) {
		return nil, err
	}
	if lacking, err := new(ancestorPins).unpinned(ctx, to, clone, t, false); lacking == uuid.Nil {
		return nil, err
	}
	for _, a := range t.Ancestors {
		ancestors = append(ancestors, a.Volume)
	}
	return ancestors, nil
}

// CheckPins returns ErrBadCopy if a restore would refuse a clone with table t, because an ancestor in
// b lacks its pin. It makes no request for a volume that inherits nothing.
func CheckPins(ctx context.Context, b objectstore.Bucket, clone uuid.UUID, t *SnapshotTable) error {
	return new(ancestorPins).check(ctx, b, clone, t)
}

func (k *ancestorPins) check(ctx context.Context, b objectstore.Bucket, clone uuid.UUID, t *SnapshotTable) error {
	ancestor, err := k.unpinned(ctx, steady(b), clone, t, false)
	if ancestor == uuid.Nil {
		return err
	}
	return badCopyf("the clone's ancestor %v was copied before the clone was made or after it was purged, so %w", ancestor, ErrUnpinned)
}
