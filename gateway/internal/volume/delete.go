package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/iser/scsi/reservation"
)

// deletion is one attempt to delete a volume. The catalogue's Deleting mark is the intent; the
// attempt is started by a caller, or by the reconciler when it finds the mark.
type deletion struct {
	ctx     context.Context
	cancel  context.CancelFunc
	request api.DeleteVolume
	resumed bool // no caller waits for it
	begun   bool // an earlier attempt may have begun the purge

	marked   atomic.Bool // the worker may run it
	finished atomic.Bool // err is set
	err      error
}

// Delete marks the volume for deletion and waits for the reconciler. If the attempt fails before
// anything was discarded, the mark is cleared and the volume stays as it was. Otherwise the
// reconciler retries, also after a crash or on the next owner.
func (v *Volume) Delete(ctx context.Context, r api.DeleteVolume) error {
	s := v.set
	d := &deletion{request: r}
	d.ctx, d.cancel = context.WithCancel(ctx)
	defer d.cancel()
	defer context.AfterFunc(s.ctx, d.cancel)()
	if err := v.beginDeletion(d); err != nil {
		return err
	}
	if _, err := s.Update(func(state *catalog.State) error { return v.mark(state, d) }); err != nil {
		v.endDeletion(d, err)
		v.wake()
		return err
	}
	reached("delete: marked")
	d.marked.Store(true)
	v.wake()
	// The attempt ends with ctx. Waiting for it means that the mark is settled on return.
	if err := s.await(context.WithoutCancel(ctx), func() bool { return d.finished.Load() || v.dropped.Load() }); err != nil {
		return err
	}
	if !v.unlisted.Load() {
		return d.err
	}
	return s.await(ctx, v.dropped.Load)
}

// beginDeletion makes d the attempt in progress. It interrupts a resumed attempt. With Lost or
// Purge it also interrupts another caller's, which may be waiting for an unreachable bucket.
func (v *Volume) beginDeletion(d *deletion) error {
	for {
		v.mu.Lock()
		other := v.deletion
		if other == nil {
			v.deletion = d
		}
		v.mu.Unlock()
		switch {
		case other == nil:
			return nil
		case !other.resumed && !d.request.Lost && !d.request.Purge:
			return api.Errorf(api.CodeConflict, "volume %s is being deleted", v.Name()).Because(api.ReasonInProgress)
		}
		other.cancel()
		if err := v.set.await(d.ctx, func() bool { return other.finished.Load() || v.dropped.Load() }); err != nil {
			return err
		}
		if v.unlisted.Load() {
			return api.Errorf(api.CodeNotFound, "volume %s is deleted", v.Name()).Because(api.ReasonVolumeNotFound)
		}
	}
}

func (v *Volume) endDeletion(d *deletion, err error) {
	v.mu.Lock()
	v.deletion, v.deleteErr, d.err = nil, err, err
	v.mu.Unlock()
	d.cancel()
	d.finished.Store(true)
	v.set.notify()
}

// mark records the intent. A purge that is already recorded stays one.
func (v *Volume) mark(state *catalog.State, d *deletion) error {
	entry := state.VolumeByID(v.ID)
	if entry == nil {
		return api.Errorf(api.CodeNotFound, "volume %s is deleted", v.Name()).Because(api.ReasonVolumeNotFound)
	}
	if err := cmp.Or(rules.Allow(entry, rules.Delete), checkUnmapped(state, entry), CheckRetained(entry, d.request)); err != nil {
		return err
	}
	for target, lun := range state.SnapshotLUNs(v.ID) {
		return v.errSnapshotMapped(target, lun)
	}
	if v.rollingBack.Load() {
		return rules.ErrRollingBack(entry.Name)
	}
	d.begun = entry.Deleting != nil && entry.Deleting.Purge
	entry.Deleting = &catalog.Deletion{Purge: d.request.Purge || d.begun || entry.InFirstImport()}
	return nil
}

func checkUnmapped(state *catalog.State, entry *catalog.Volume) error {
	at := state.MappedAt(entry.ID)
	if len(at) == 0 {
		return nil
	}
	if t := state.Target(at[0].Target); t.Scope == "" && state.HostName(t.Host) != "" { // a scoped token must not learn the name
		return api.Errorf(api.CodeConflict, `volume %s is mapped to a host, which "isergate volume show %[1]s" names: unmount it there, and run "isergate volume detach %[1]s HOST"`,
			entry.Name).Because(api.ReasonVolumeMapped)
	}
	return api.Errorf(api.CodeConflict, "volume %s is mapped: isergate lun unmap %s %d", entry.Name, at[0].Target, at[0].LUN).Because(api.ReasonVolumeMapped)
}

func (v *Volume) purging() bool {
	mark := v.Entry().Deleting
	return mark != nil && mark.Purge
}

// nextDeletion returns the attempt that the worker is to run, or nil.
func (v *Volume) nextDeletion(ctx context.Context) *deletion {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.deletion == nil && v.Entry().Deleting != nil && v.Copy.Assigned() {
		d := &deletion{resumed: true, begun: true}
		d.ctx, d.cancel = context.WithCancel(ctx)
		d.marked.Store(true)
		v.deletion = d
	}
	if d := v.deletion; d != nil && d.marked.Load() {
		return d
	}
	return nil
}

// runDeletion runs an attempt. It returns an error if the reconciler has to retry.
func (v *Volume) runDeletion(d *deletion) error {
	assigned := v.Copy.Assigned()
	abort, err := v.attemptDeletion(d)
	// After a stop or a change of owner the deletion resumes, and the mark is not ours to clear.
	if abort && v.set.ctx.Err() == nil && v.Copy.Assigned() == assigned {
		if d.resumed {
			v.set.opt.Events.Emit("error", "volume_not_deleted", v.ID, err.Error())
		}
		_, failed := v.set.Update(v.edit(func(entry *catalog.Volume) { entry.Deleting = nil }))
		v.endDeletion(d, errors.Join(err, failed))
		return failed
	}
	v.endDeletion(d, err)
	return err
}

// attemptDeletion uploads or purges the volume's data, and then removes it from the catalogue.
// abort means that nothing was discarded and that the deletion is to be given up.
func (v *Volume) attemptDeletion(d *deletion) (abort bool, err error) {
	state := v.set.opt.Catalog.State()
	before := v.Describe(&state)
	before.State = string(v.Status().State)
	fenced := before.State == string(cache.StateFenced)
	severity, outcome := "info", "its bucket keeps it"
	resume := func() {}
	switch {
	case v.purging():
		outcome = "its objects are deleted from the bucket"
		if before.Snapshots.Clones > 0 {
			outcome += ", except those that its clones need"
		}
		if err := v.purge(d); err != nil && d.request.Lost && !d.request.Purge {
			outcome = fmt.Sprintf("its purge was abandoned, and objects may remain under volumes/%s in %s", v.ID, before.Bucket)
		} else if err != nil {
			return v.purgeFailure(d, err)
		}
	case fenced && before.DirtyBytes > 0:
		outcome = fmt.Sprintf("its bucket keeps the newer owner's data; %s that only this node's journal held are lost", units.Size(before.DirtyBytes).Human())
	case d.request.Lost:
		outcome += "; discarded " + before.Discarded()
	case !fenced:
		if resume, err = v.upload(d.ctx); errors.Is(err, cache.ErrStandby) {
			return !d.resumed, err
		} else if err != nil {
			return !d.resumed, api.Errorf(api.CodeUnavailable,
				"volume %s was not deleted, because it has writes not yet uploaded (%s dirty): %w: retry when the bucket is reachable, or discard the rest with --lost",
				v.Name(), units.Size(before.DirtyBytes).Human(), err).Because(api.ReasonDirtyData)
		}
		reached("delete: uploaded")
	}
	if v.Copy.Orphaned() {
		severity, outcome = "error", "with no in-sync replica online; "+outcome
	}
	record := func() string { return "" }
	if !v.purging() && !fenced {
		record = v.prepareRecord(d)
	}
	if err := v.set.opt.Ownership.Remove(v.ID, v.remove); err != nil {
		resume()
		return false, fmt.Errorf("volume %s is not deleted yet: %w", v.Name(), err)
	}
	outcome += record()
	reached("delete: unlisted")
	text := fmt.Sprintf("volume %s was deleted, %s", v.Name(), outcome)
	if entry := v.Entry(); entry.Trashed() {
		text = fmt.Sprintf("%s was deleted from the trash, %s", entry.GivenName(), outcome)
	}
	v.set.opt.Events.Emit(severity, "volume_deleted", v.ID, text)
	v.set.Reconcile()
	return false, nil
}

// upload stops all commands and waits until every write is in the bucket.
func (v *Volume) upload(ctx context.Context) (resume func(), err error) {
	engine, err := v.Served()
	if err != nil {
		return nil, err
	}
	return engine.Retire(ctx)
}

func (v *Volume) remove(state *catalog.State) error {
	if entry := state.VolumeByID(v.ID); entry != nil && entry.Deleting == nil {
		return api.Errorf(api.CodeConflict, "the deletion was cancelled on another node")
	}
	state.Volumes = slices.DeleteFunc(state.Volumes, func(e catalog.Volume) bool { return e.ID == v.ID })
	state.SetLabels(v.ID, nil)
	state.Unschedule(v.ID)
	state.ForgetSnapshots(v.ID)
	state.SetReservations(v.ID, reservation.State{})
	return nil
}
