package volumelog

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/layers"
)

// roots is what keeps a volume's objects alive. The caller's state only adds to what the bucket
// says, so it is valid for an owner that has been fenced without knowing.
type roots struct {
	retained    []*Manifest     // the older and the newer checkpoint; nil if nothing may be deleted
	checkpoints *Reach          // with the snapshots that they list
	snapshots   *Reach          // the caller's current ones
	terms       lineage.Lineage // of the newer checkpoint
	damaged     bool            // a retained checkpoint is known not to read back
}

// dead reports whether no root reaches o. Every later root derives from these, so that is final.
func (r *roots) dead(o *StoredObject) bool {
	return r.retained != nil && o.Role != RoleOther && o.Position.Before(r.retained[0].Position) &&
		!r.checkpoints.has(o) && !r.snapshots.has(o)
}

// firstEpoch returns the oldest epoch whose log a restore or a past state may replay.
func (r *roots) firstEpoch() uint64 {
	first := r.retained[0].Epoch
	for _, anchor := range []Position{r.checkpoints.history, r.snapshots.history} {
		if !anchor.IsZero() {
			first = min(first, anchor.Epoch)
		}
	}
	return first
}

func (c *Collector) readRoots(ctx context.Context, current []Snapshot, w Window) (r *roots, err error) {
	r = &roots{checkpoints: new(Reach)}
	if r.snapshots, err = c.Cache.reach(ctx, c.b, c.w.id, current, nil, c.w.keys, w); err != nil {
		return nil, err
	}
	// Unreadable checkpoints only prevent deletion, until two new ones replace them.
	if err := c.readRetained(ctx, r, w); unreadable(err) || errors.Is(err, objectstore.ErrArchived) {
		r.damaged = true
	} else if err != nil {
		return nil, err
	}
	c.Cache.keepOnly(r.snapshots, r.checkpoints)
	maps.DeleteFunc(c.intact, func(attempt uuid.UUID, intact bool) bool {
		return intact && r.retained != nil && r.checkpoints.sources[attempt] == nil
	})
	return r, nil
}

func (c *Collector) readRetained(ctx context.Context, r *roots, w Window) error {
	all, err := ListCheckpoints(ctx, c.b, c.w.id)
	if err != nil || len(all) < 2 {
		return err
	}
	if newest := all[len(all)-1]; newest.Epoch > c.w.epoch {
		return fmt.Errorf("%w: checkpoint %v", ErrFenced, newest)
	}
	var retained []*Manifest
	var released []Snapshot // even if deleted since: the log may roll back to them
	named := maps.Clone(r.snapshots.snapshots)
	for _, p := range all[len(all)-2:] {
		m, err := readManifestAt(ctx, c.b, checkpointKey(c.w.id, p), c.w.keys)
		if err != nil {
			return err
		}
		// A restore may have gone back behind the checkpoints that precede it.
		if r.damaged = c.knownDamaged(m); r.damaged || !lineage.SameRestore(m.Generation, c.w.generation) {
			return nil
		}
		for _, s := range m.Snapshots.All() {
			if !named[s.Position] {
				released, named[s.Position] = append(released, s), true
			}
		}
		retained = append(retained, m)
	}
	if r.terms = recordedBy(ownerOf(retained[1])); r.terms.Skips(retained[0].Epoch) {
		return nil
	}
	checkpoints, err := c.Cache.reach(ctx, c.b, c.w.id, released, retained, c.w.keys, w)
	if err == nil && retained[1].Format >= Format3 { // releases that cannot cope with collection stop at it
		r.retained, r.checkpoints = retained, checkpoints
	}
	return err
}

func (c *Collector) knownDamaged(m *Manifest) bool {
	return slices.ContainsFunc(layers.UsageSources(m), func(s layers.UsageSource) bool {
		intact, read := c.intact[s.Layer.Attempt]
		return read && !intact
	})
}

// readBack reads the parts of the retained checkpoints, each once: a deletion makes them the only
// copies of the map.
func (c *Collector) readBack(ctx context.Context, retained []*Manifest) (err error) {
	for _, m := range retained {
		for _, s := range layers.UsageSources(m) {
			switch {
			case c.intact[s.Layer.Attempt]:
				continue
			case s.Flat == nil:
				if err = format.VerifyLayer(ctx, &s.Layer, c.b); errors.Is(err, objectstore.ErrArchived) { // a new map replaces it
					err = corruptf("%v", err)
				}
			default:
				err = ReadCheckpoint(ctx, c.b, m, func(Entry) error { return nil })
			}
			if err == nil || unreadable(err) {
				c.intact[s.Layer.Attempt] = err == nil
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// errOvertaken ends a reader that a collecting owner keeps overtaking.
var errOvertaken = fmt.Errorf("%w: the volume's owner replaces checkpoints faster than they can be checked: retry", objectstore.ErrTransient)

// checkMissing returns errOvertaken unless the objects that a check found missing are lost.
func (w *walker) checkMissing(ctx context.Context, missing []Damage) error {
	if len(missing) == 0 {
		return nil
	}
	return w.checkOvertaken(ctx)
}

// checkOvertaken returns errOvertaken if the checkpoint that the walker began with is no longer a root.
func (w *walker) checkOvertaken(ctx context.Context) error {
	newer, err := listCheckpoints(ctx, w.b, w.id, w.base)
	if len(newer) >= 2 {
		return errOvertaken
	}
	return err
}
