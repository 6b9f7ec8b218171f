package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// A revert is a rollback that leaves the volume mapped. See "Reverting a mapped volume" in
// gateway/DESIGN.md.

// Reverted is the outcome of a revert. The fields are those of api.Reverted.
type Reverted struct {
	Undo      string
	Unchanged bool
}

// Revert takes a snapshot of the volume, and then replaces its content with that of another. It calls
// shutOut once no command can reach the volume, and stops if that fails.
func (v *Volume) Revert(ctx context.Context, to cache.Snapshot, shutOut func(context.Context) error) (out Reverted, _ error) {
	err := v.whileMarked(ctx, v.markRevert, func(ctx context.Context, engine *cache.Volume) (err error) {
		if err = shutOut(ctx); err == nil {
			out, err = v.replaceContent(ctx, engine, to)
		}
		return err
	})
	return out, err
}

// RevertToPast is Revert for a state of the volume's history.
func (v *Volume) RevertToPast(ctx context.Context, to volumelog.PastState, shutOut func(context.Context) error) (out Reverted, _ error) {
	err := v.WithPast(ctx, to, func(s cache.Snapshot) (err error) {
		out, err = v.Revert(ctx, s, shutOut)
		return err
	})
	return out, err
}

func (v *Volume) markRevert(s *catalog.State, mark uuid.UUID) error {
	entry := s.VolumeByID(v.ID)
	if err := cmp.Or(rules.Require(s, rules.Revert), rules.Allow(entry, rules.RevertContent)); err != nil {
		return err
	}
	entry.Rollback, entry.Reverting = mark, true
	return nil
}

func (v *Volume) replaceContent(ctx context.Context, engine *cache.Volume, to cache.Snapshot) (Reverted, error) {
	if err := engine.EndCommands(ctx); err != nil {
		return Reverted{}, err
	}
	undo, err := engine.CreateSnapshot(ctx, undoName(engine, undoTag(to)), cache.SnapshotOptions{})
	if err != nil {
		return Reverted{}, err
	}
	reached("revert: snapshot taken")
	if same, err := sameContent(ctx, engine, undo, to); err != nil || same {
		if err = cmp.Or(err, engine.DeleteSnapshot(ctx, undo.ID.String())); err != nil {
			return Reverted{}, err
		}
		earlier, err := earlierUndo(ctx, engine, to)
		return Reverted{Undo: earlier, Unchanged: true}, err
	}
	v.announceSnapshot(undo, "snapshot_created", "created")
	if err := engine.Rollback(ctx, to.ID.String()); err != nil {
		return Reverted{}, fmt.Errorf("the revert may be incomplete, and snapshot %s holds the previous content: %w", undo.Name, err)
	}
	reached("revert: done")
	v.announceRollback(to, "; snapshot "+undo.Name+" holds the previous content")
	return Reverted{Undo: undo.Name}, nil
}

// undoTag ends the name of an undo snapshot, and identifies the state that replaced its content.
func undoTag(to cache.Snapshot) string {
	state := to.ID.String()
	if to.IsPast() { // each attempt builds another snapshot of it
		state = to.Time.UTC().Format(time.RFC3339Nano)
	}
	return fmt.Sprintf("-%08x", crc32.ChecksumIEEE([]byte(state)))
}

// undoName returns a free name. It has the time, or a later second if that name is taken.
func undoName(engine *cache.Volume, tag string) string {
	for at := time.Now().UTC(); ; at = at.Add(time.Second) {
		name := api.UndoSnapshotPrefix + at.Format("20060102T150405Z") + tag
		if _, err := engine.FindSnapshot(name); err != nil {
			return name
		}
	}
}

// earlierUndo returns the snapshot that undoes the latest revert if that led to the given state, and
// else "". It skips those that interrupted repeats of the request have left.
func earlierUndo(ctx context.Context, engine *cache.Volume, to cache.Snapshot) (string, error) {
	for _, s := range slices.Backward(engine.Snapshots()) {
		if s.Deleted || !strings.HasPrefix(s.Name, api.UndoSnapshotPrefix) {
			continue
		}
		if !strings.HasSuffix(s.Name, undoTag(to)) {
			break
		}
		if same, err := sameContent(ctx, engine, s, to); !same {
			return s.Name, err
		}
	}
	return "", nil
}

// sameContent reports whether nothing was written between two snapshots.
func sameContent(ctx context.Context, engine *cache.Volume, a, b cache.Snapshot) (bool, error) {
	differs := errors.New("the snapshots differ")
	err := engine.DiffSnapshots(ctx, b.ID.String(), a.ID.String(), func(volumelog.Change) error { return differs })
	if errors.Is(err, differs) {
		return false, nil
	}
	return err == nil, err
}
