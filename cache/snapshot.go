package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Snapshots, pins and rollbacks are edits of the volume's snapshot table. Each is a journal note
// with an LSN, so it is ordered, replicated and recovered like a write. Destage takes
// it to the bucket. See "Snapshots and clones" in DESIGN.md.

// ErrFormatLevel means that an operation needs object format 3, which the engine may not write yet.
var ErrFormatLevel = errors.New("snapshots need object format 3: finalize the upgrade first")

// Snapshot describes a snapshot and the persistence level that it has reached.
type Snapshot struct {
	volumelog.Snapshot
	Level Level
	// Damage is what a verification or scrub on this node has found, or empty. Only a verification
	// clears it, and it is not stored.
	Damage string
	// FreedBytes estimates the stored bytes that only this snapshot needs; 0 while it has clones.
	// Collection measured it at FreedAt, which is zero if no cycle has seen the snapshot yet.
	FreedBytes int64
	FreedAt    time.Time
}

// SnapshotOptions configures CreateSnapshot.
type SnapshotOptions struct {
	Group    uuid.UUID // if set, the volume must be held for it; see HoldWrites
	Schedule string    // the schedule that takes the snapshot
}

// snapshots is a volume's snapshot state.
type snapshots struct {
	// Guarded by Volume.mu. Unlike the home map's table, stored never goes back during a reload.
	stored    *volumelog.SnapshotTable
	storedLSN LSN
	edits     []journaledEdit // after storedLSN, in order

	latest   atomic.Pointer[editedTable] // the last result of snapshotTable
	rollback atomic.Uint64               // LSN of the last rollback in edits, or 0
	editing  chan struct{}               // a lock, held from the check of an edit until it is in edits
	meter    home.TableMeter             // guarded by editing
	readOnly bool                        // the volume belongs to a SnapshotReader

	anchoring jobs.Task
	anchors   *anchorJob // belongs to anchoring

	holdMu sync.Mutex // orders changes of hold; taken before Volume.mu
	hold   atomic.Pointer[writeHold]
}

type journaledEdit struct {
	*volumelog.TableEdit
	lsn LSN
}

// editedTable is a stored table after the edits up to one.
type editedTable struct {
	stored, table *volumelog.SnapshotTable
	last          journaledEdit
}

// journaledLocked takes in the edit of a journaled note. e may be nil.
func (s *snapshots) journaledLocked(e *volumelog.TableEdit, lsn LSN) {
	if e != nil {
		s.edits = append(s.edits, journaledEdit{e, lsn})
		s.trimLocked(lsn)
	}
}

// storedLocked takes in a new position of the home map.
func (s *snapshots) storedLocked(at home.Meta) {
	if LSN(at.LSN) >= s.storedLSN {
		s.stored, s.storedLSN = at.Snapshots, LSN(at.LSN)
		s.trimLocked(^LSN(0))
		if len(s.edits) == 0 {
			s.latest.Store(nil)
		}
	}
}

// trimLocked drops the edits that are stored, and those after end.
func (s *snapshots) trimLocked(end LSN) {
	s.edits = slices.DeleteFunc(s.edits, func(e journaledEdit) bool { return e.lsn <= s.storedLSN || e.lsn > end })
	var rollback LSN
	for _, e := range s.edits {
		if e.Op == volumelog.EditRollback {
			rollback = e.lsn
		}
	}
	s.rollback.Store(uint64(rollback))
}

// snapshotTable returns the table as of the end of the journal.
func (v *Volume) snapshotTable() *volumelog.SnapshotTable {
	v.mu.RLock()
	stored, edits := v.snaps.stored, slices.Clone(v.snaps.edits)
	v.mu.RUnlock()
	t := stored
	if known := v.snaps.latest.Load(); known != nil && known.stored == stored {
		if i := slices.Index(edits, known.last); i >= 0 {
			t, edits = known.table, edits[i+1:]
		}
	}
	for _, e := range edits {
		t, _ = t.Apply(*e.TableEdit, uint64(e.lsn)) // a refused edit is a no-op
	}
	if len(edits) > 0 {
		v.snaps.latest.Store(&editedTable{stored, t, edits[len(edits)-1]})
	}
	return t
}

// editTable journals an edit that applies to the current table, and returns when it is as durable
// as it can be without the bucket.
func (v *Volume) editTable(ctx context.Context, e volumelog.TableEdit) (lsn LSN, err error) {
	select {
	case v.snaps.editing <- struct{}{}:
		defer func() { <-v.snaps.editing }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	o, err := v.noteOp(note{Snapshots: &e}) // first, to bind the check to this ownership term
	if err != nil {
		return 0, err
	}
	if err := v.checkEdit(ctx, e); err != nil {
		o.abandon()
		return 0, err
	}
	submitted := false
	submit := func(h *writeHold) {
		if submitted = h == nil || h.office == o.office; submitted {
			lsn, err = o.submit(o.entry.Record, v.noteLevel(), committer)
		}
	}
	if e.New.Group == uuid.Nil {
		submit(nil)
	} else {
		v.endHold(e.New.Group, submit)
	}
	if !submitted {
		o.abandon()
		return 0, ErrHoldExpired
	}
	if err != nil {
		return 0, err
	}
	v.destage.Urge(uint64(lsn))
	return lsn, o.finish(ctx)
}

// uploadEdit is editTable that also waits for the bucket.
func (v *Volume) uploadEdit(ctx context.Context, e volumelog.TableEdit) error {
	lsn, err := v.editTable(ctx, e)
	if err != nil {
		return err
	}
	return v.awaitUploadOrShortage(ctx, lsn)
}

func (v *Volume) checkEdit(ctx context.Context, e volumelog.TableEdit) error {
	if epoch, ok := EpochOf(ctx); ok && epoch != v.officeEpoch.Load() {
		return ErrNotTaken
	}
	switch err := cmp.Or(ctx.Err(), v.serving()); {
	case err != nil:
		return err
	case v.e.FormatLevel() < volumelog.Format3:
		return ErrFormatLevel
	}
	switch t, err := v.snapshotTable().Apply(e, 0); {
	case err != nil:
		return err
	case e.Op == volumelog.EditPin && t.PinCount() > v.e.maxClones():
		return fmt.Errorf("%w: the volume has %d clones, including deleted ones: purge or flatten one, or finalize the upgrade", volumelog.ErrSnapshotLimit, t.PinCount()-1)
	case e.Op == volumelog.EditPin && t.PinCount() > volumelog.MaxClones && !v.snaps.meter.CanSave(t):
		return fmt.Errorf("%w: the volume's %d snapshots and %d clones take too much room: delete a snapshot, or purge a clone", volumelog.ErrSnapshotLimit, len(t.All()), t.PinCount()-1)
	case e.Op != volumelog.EditCreate && len(e.Retain) == 0:
	case len(t.All()) > volumelog.MaxSnapshots && !e.New.IsAnchor() && v.e.FormatLevel() < formatLevel4:
		return fmt.Errorf("%w: the volume has %d snapshots: delete one, or finalize the upgrade", volumelog.ErrSnapshotLimit, volumelog.MaxSnapshots)
	case !v.snaps.meter.CanSave(t):
		return fmt.Errorf("%w: the names of the volume's %d snapshots take too much room: delete one", volumelog.ErrSnapshotLimit, len(t.All())-1)
	}
	// Notes may use the journal's reserve, which a schedule would exhaust in a long outage.
	defer v.e.space.spill.wantsRoom(v)()
	err := work.Within(ctx, v.e.opt.CommandWait, func(ctx context.Context) error { return v.e.journal.Reserve(ctx, 0, v.class()) })
	if err == nil {
		v.e.journal.Unreserve(0)
	} else if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return fmt.Errorf("the journal is full: %w", ErrBusy)
	}
	return err
}

// CreateSnapshot takes a snapshot that holds all writes acknowledged before the call. It does not
// need the bucket, and returns at level local, or quorum in a cluster. After ErrBusy, ErrUnmet or
// ErrStandby the snapshot may exist.
func (v *Volume) CreateSnapshot(ctx context.Context, name string, o SnapshotOptions) (Snapshot, error) {
	defer v.ReleaseWrites(o.Group)
	s := volumelog.Snapshot{ID: uuid.New(), Name: name, Time: time.Now().UTC(), SizeBytes: v.size.Load(), Group: o.Group, Schedule: o.Schedule}
	if _, err := v.editTable(ctx, volumelog.TableEdit{Op: volumelog.EditCreate, New: s}); err != nil {
		return Snapshot{}, err
	}
	return v.findSnapshot(s.ID.String())
}

// DeleteSnapshot deletes a snapshot. Collection frees its data once no clone needs it.
func (v *Volume) DeleteSnapshot(ctx context.Context, name string) error {
	s, err := v.findSnapshot(name)
	if err == nil {
		_, err = v.editTable(ctx, volumelog.TableEdit{Op: volumelog.EditDelete, Snapshot: s.ID})
	}
	return err
}

// Snapshots lists the snapshots, oldest first, including deleted ones that clones still need. It
// does no I/O. A replica's list may lag.
func (v *Volume) Snapshots() (list []Snapshot) {
	for _, s := range v.snapshotTable().Visible() {
		list = append(list, v.describeSnapshot(s))
	}
	return list
}

func (v *Volume) describeSnapshot(s volumelog.Snapshot) Snapshot {
	s.Clones = slices.Clone(s.Clones)
	out := Snapshot{Snapshot: s, Level: Local, Damage: v.integrity.SnapshotDamage(s.ID)}
	if out.FreedBytes, out.FreedAt = v.gc.FreedBy(s.ID); len(s.Clones) > 0 {
		out.FreedBytes = 0
	}
	switch {
	case !s.Position.IsZero():
		out.Level = Object
	case v.quorum.get().LSN >= LSN(s.LSN):
		out.Level = Quorum
	}
	return out
}

func (v *Volume) findSnapshot(name string) (Snapshot, error) {
	if err := v.serving(); err != nil {
		return Snapshot{}, err
	}
	return v.FindSnapshot(name)
}

// WaitSnapshot returns when the snapshot is in the bucket, and known gaps in the log are bridged.
// It fails if uploads lack space.
func (v *Volume) WaitSnapshot(ctx context.Context, name string) (Snapshot, error) {
	s, err := v.uploadedSnapshot(ctx, name)
	if err != nil {
		return s, err
	}
	// If damage has stopped the uploads, the snapshot must stay usable to rescue data.
	if err := v.integrity.WhileAttachable(ctx, v.integrity.AwaitBridge); err != nil && !errors.Is(err, ErrBucketDamaged) {
		return Snapshot{}, err
	}
	return s, nil
}

func (v *Volume) uploadedSnapshot(ctx context.Context, name string) (Snapshot, error) {
	s, err := v.findSnapshot(name)
	if err != nil || s.Level == Object {
		return s, err
	}
	if err := v.awaitUploadOrShortage(ctx, LSN(s.LSN)); err != nil {
		return Snapshot{}, err
	}
	return v.findSnapshot(s.ID.String())
}

// snapshotManifest waits for a snapshot and reads its manifest.
func (v *Volume) snapshotManifest(ctx context.Context, name string) (*volumelog.Manifest, error) {
	s, err := v.uploadedSnapshot(ctx, name)
	if err != nil {
		return nil, err
	}
	return volumelog.ReadSnapshot(ctx, v.home.Bucket, v.id, s.Snapshot, v.home.Keys)
}

// DiffSnapshots yields, in order of address, the ranges that were written or deallocated between
// two snapshots. An empty from stands for the empty volume. It reads no data, and of the maps
// only the layers that differ.
func (v *Volume) DiffSnapshots(ctx context.Context, from, to string, yield func(volumelog.Change) error) error {
	return DiffSnapshotsFrom(ctx, v, from, to, 0, yield)
}

// DiffSnapshotsFrom is Volume.DiffSnapshots from the sector at a byte offset on. Its cost does not
// depend on the changes before that.
func DiffSnapshotsFrom(ctx context.Context, v *Volume, from, to string, offset int64, yield func(volumelog.Change) error) error {
	ctx = meter.WithJob(ctx, meter.Export)
	var old *volumelog.Manifest
	current, err := v.snapshotManifest(ctx, to)
	if err == nil && from != "" {
		old, err = v.snapshotManifest(ctx, from)
	}
	if err != nil {
		return err
	}
	return v.home.Diff(ctx, old, current, uint64(max(offset, 0)), yield)
}

// Rollback replaces the volume's content with a snapshot's, atomically, and returns when that is in
// the bucket. The volume keeps its size and all snapshots. The caller must ensure that no initiator
// uses the volume. A rollback that is interrupted after its journal record still completes.
func (v *Volume) Rollback(ctx context.Context, name string) error {
	ctx = InEpoch(ctx, v.officeEpoch.Load()) // in a later term, other owners may have taken writes
	// Reads wait from the record on, so first make sure that uploads work and the map is intact.
	m, err := v.snapshotManifest(ctx, name)
	if err == nil && v.home.Shares(m) {
		err = v.e.checkMapSpace(0)
	} else if err == nil {
		err = v.e.checkMapSpace(m.Entries)
	}
	if err == nil {
		err = v.awaitUploadOrShortage(ctx, v.acked.get().LSN)
	}
	if err != nil {
		return err
	}
	release, err := v.home.CheckRollback(ctx, m, v.snapshotTable())
	defer release()
	if err != nil {
		return err
	}
	lsn, err := v.editTable(ctx, volumelog.TableEdit{Op: volumelog.EditRollback, Snapshot: m.Snapshot})
	if err != nil {
		return err
	}
	if err = v.awaitUploadOrShortage(ctx, lsn); destage.IsShortage(err) {
		err = fmt.Errorf("the rollback is recorded, and completes when there is space; reads wait until then: %w", err)
	} else if err == nil && v.History().Keep > 0 {
		_ = v.updateAnchors(ctx) // before the next write; otherwise the job does it
	}
	return err
}

// awaitRollback holds a lookup back while the journal has a rollback that the home map lacks.
func (v *Volume) awaitRollback(p *work.Timeout) error {
	lsn := LSN(v.snaps.rollback.Load())
	if lsn == 0 {
		return nil
	}
	v.destage.Urge(uint64(lsn))
	err := v.object.wait(p.Context(), lsn)
	if p.Expired(err) {
		return fmt.Errorf("a rollback is waiting for the bucket: %w", ErrBusy)
	}
	return err
}
