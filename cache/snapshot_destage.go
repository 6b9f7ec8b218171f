package cache

import (
	"context"
	"errors"
	"slices"

	"github.com/google/uuid"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/reserve"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// destageEdit uploads an edit of the snapshot table as an object of its own, while no other flight
// is running. The home map then holds exactly the records before the edit, so it is a snapshot's
// map. That map is stored before the object that announces it: until both are, the note stays in
// the journal, and any later owner starts over. It reports whether destage can go on.
func (v *Volume) destageEdit(ctx context.Context, p pending) bool {
	d, at, edit := &v.destage, v.home.position(), *p.note.Snapshots
	if uint64(at.LSN)+1 != p.rec.LSN {
		return false // an earlier flight has given up
	}
	if v.awaitFormat3(ctx) != nil {
		return false
	}
	edit.New.Position, edit.New.SizeBytes = at.Position, d.size
	f := &flight{seq: d.nextSeq, recs: []pending{p}, sizeAt: d.size}
	var refused error
	if f.table, refused = at.Snapshots.Apply(edit, p.rec.LSN); refused != nil && edit.Op != volumelog.EditDelete { // a rescue may have stored that
		v.log.Warn("snapshot operation has no effect", "op", edit.Op, "lsn", p.rec.LSN, "err", refused)
	}
	d.nextSeq++
	attempts := 0
	err := v.insist(ctx, f, func(ctx context.Context, turn bool) error {
		if attempts++; edit.Op == volumelog.EditCreate && refused == nil {
			if err := v.storeSnapshot(ctx, edit.New, attempts > 1); err != nil {
				return err
			}
		}
		if edit.Op == volumelog.EditRollback { // all reads wait for it
			ctx = reserve.Use(ctx, reserve.PurgeBytes)
		}
		return v.put(ctx, f, turn)
	})
	if err != nil {
		return false
	}
	if edit.Op == volumelog.EditRollback && refused == nil {
		if !v.loadRollback(ctx, LSN(p.rec.LSN)) {
			return false
		}
	} else {
		d.landing.Lock()
		d.flights = append(d.flights, f)
		d.landing.Unlock()
	}
	v.landed(ctx, f)
	if edit.Op != volumelog.EditCreate && edit.Op != volumelog.EditPin {
		v.Sweep()
	}
	return true
}

// awaitFormat3 waits for the engine's format level, which a cluster node learns after it starts.
func (v *Volume) awaitFormat3(ctx context.Context) (err error) {
	for retry := backoff.New(turnFirst, turnMost); err == nil && v.e.FormatLevel() < volumelog.Format3; {
		err = retry.Wait(ctx)
	}
	return err
}

// loadRollback applies an uploaded rollback to the home map, as a follower does.
func (v *Volume) loadRollback(ctx context.Context, lsn LSN) bool {
	defer v.HoldCollection()() // a cycle would fail on the incomplete map
	for retry := backoff.New(turnFirst, turnMost); ; {
		if _, err := v.approach(ctx, lsn); err != nil {
			return false
		}
		if v.home.position().LSN >= lsn {
			break
		}
		// A successor has collected the log.
		if errors.Is(v.fenceIfSuperseded(ctx), ErrFenced) || retry.Wait(ctx) != nil {
			return false
		}
	}
	if err := v.home.save(ctx); err != nil {
		v.log.Warn("home map not saved after a rollback; a restart will load it again", "err", err)
	}
	return true
}

// storeSnapshot stores the home map as that of s. A retry asks the bucket whether that is done,
// because the bucket may have been exchanged for a copy since.
func (v *Volume) storeSnapshot(ctx context.Context, s volumelog.Snapshot, retry bool) error {
	if retry {
		if _, err := volumelog.ReadSnapshot(ctx, v.bucket(), v.id, s, v.keys); !errors.Is(err, objectstore.ErrNotFound) {
			return err
		}
	}
	view, at, err := v.home.snapshot(ctx)
	if err != nil {
		return err
	}
	defer view.Close()
	m, err := v.home.writer.Load().WriteMap(ctx, volumelog.Checkpoint{Position: s.Position, LSN: uint64(at.LSN), Time: at.Time},
		entriesOf(view), volumelog.MapOptions{Snapshot: s.ID, SizeBytes: uint64(s.SizeBytes)})
	if err == nil {
		v.home.counters.uploaded.Add(m.Bytes())
	}
	return err
}

// holdsReleasedRoots reports whether only the retained checkpoints and the log after them keep
// something alive: a deleted snapshot, the map from before a rollback, or a flattened clone's parent.
func (in *inventory) holdsReleasedRoots(id uuid.UUID) bool {
	now, older := in.at.Snapshots, new(volumelog.Manifest)
	if now == nil {
		return false
	}
	if in.survey.Retained != nil {
		older = in.survey.Retained[0]
	}
	origin, needed := now.Origin()
	if _, was := older.Snapshots.Origin(); origin.Volume != uuid.Nil && !needed && (was || older.Snapshots == nil) {
		return true
	}
	return now.Base.LSN > max(older.LSN, origin.LSN) || slices.ContainsFunc(in.survey.Objects, func(o volumelog.StoredObject) bool {
		return o.Role == volumelog.RoleManifest && !o.Pinned && !o.Dead && o.Position.Before(in.at.Position) && o.Key == volumelog.SnapshotKey(id, o.Position)
	})
}
