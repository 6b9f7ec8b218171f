package guards

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/admin/snapshots"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/importpass"
	"github.com/isergate/isergate/gateway/internal/settings"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore/backoff"
)

// rule says what a route can lift.
type rule struct {
	check    func(context.Context, *request)
	ofVolume bool // the first argument is a volume
	routine  bool // drivers do this all day, so it is not announced for a scoped token
}

// table has the rules by route ID. A route that lifts a guard must be here, or closed to tokens.
var table = map[string]rule{
	"deleteVolume":    {check: deleteVolume, ofVolume: true, routine: true},
	"rollbackVolume":  {check: rollbackVolume, ofVolume: true, routine: true},
	"deleteSnapshot":  {check: deleteSnapshot, ofVolume: true, routine: true},
	"changeSnapshot":  {check: changeSnapshot, ofVolume: true, routine: true},
	"unprotectVolume": {check: unprotectVolume, ofVolume: true},
	"changeVolume":    {check: changeVolume, ofVolume: true},
	"changeLabels":    {check: changeLabels, ofVolume: true},
	"renameVolume":    {check: renameVolume, ofVolume: true},
	"createSchedule":  {check: createSchedule},
	"deleteSchedule":  {check: deleteSchedule},
	"changeMirror":    {check: changeMirror},
	"removeMirror":    {check: removeMirror},
	"changeNode":      {check: changeNode},
	"createToken":     {check: createToken},
}

type lift struct {
	kind, what string
	postponed  bool // data is discarded when the delay ends
}

// request has not been validated yet, so its texts must be quoted and cut.
type request struct {
	node   *base.Node
	state  *catalog.State
	volume *catalog.Volume
	args   []string
	body   any

	lifts []lift
	err   error // the rule cannot tell, so the request fails
}

func (r *request) atOnce(kind, format string, args ...any) {
	r.lifts = append(r.lifts, lift{kind, fmt.Sprintf(format, args...), false})
}

func (r *request) postponed(kind, format string, args ...any) {
	r.lifts = append(r.lifts, lift{kind, fmt.Sprintf(format, args...), true})
}

func deleteVolume(_ context.Context, r *request) {
	switch in := r.body.(*api.DeleteVolume); {
	case r.volume.InFirstImport():
	case in.Purge || in.PurgeAfterSeconds != nil:
		r.postponed("volume", "deleted volume %s", r.volume.GivenName())
	default:
		r.atOnce("volume", "deleted volume %s, which stays in the bucket", r.volume.GivenName())
	}
}

func rollbackVolume(_ context.Context, r *request) {
	r.postponed("volume", "rolled back volume %s", r.volume.GivenName())
}

// deleteSnapshot replaces the snapshot's name by its UUID, so that the request deletes the one judged here.
func deleteSnapshot(ctx context.Context, r *request) {
	var s api.Snapshot
	s, r.err = fleet.Ask(ctx, r.node.Fleet, r.volume.ID, fleet.Repeatable, func(n fleet.Node, ctx context.Context, volume string) (api.Snapshot, error) {
		return n.Snapshot(ctx, volume, r.args[1])
	})
	if r.err != nil {
		return
	}
	r.args[1] = s.UUID
	id, _ := uuid.Parse(s.UUID) // an invalid one has no record
	if !isOwn(api.CallerOf(ctx).Name, s, r.state.SnapshotInfo(id)) {
		r.postponed("snapshot", "deleted snapshot %.64q of %s", s.Name, r.volume.GivenName())
	}
}

// isOwn reports whether deleting a snapshot is the caller's routine work.
func isOwn(caller string, s api.Snapshot, info catalog.SnapshotInfo) bool {
	switch {
	case s.Retain || info.Retain:
		return false
	case s.Schedule != "": // any token could replace an import's snapshot with another pass
		return s.Schedule == importpass.WholeSchedule
	case strings.HasPrefix(s.Name, api.UndoSnapshotPrefix): // without it, a revert is a rollback
		return false
	}
	return caller == cmp.Or(info.TakenBy, api.LoginLinkCaller)
}

// createToken announces a token that could delete unannounced what its creator cannot.
func createToken(_ context.Context, r *request) {
	in := r.body.(*api.CreateAccessToken)
	switch {
	case !in.Role.Includes(api.RoleSnapshotter):
	case in.Scope != api.Scope{}:
		r.atOnce("protection", "created the scoped token %.64q, whose deletions are not announced", in.Name)
	case in.Name != "" && slices.ContainsFunc(r.state.SnapshotInfos, func(x catalog.SnapshotInfo) bool { return x.TakenBy == in.Name }):
		r.atOnce("protection", "created the token %.64q, which inherits the snapshots of a former one", in.Name)
	}
}

func changeSnapshot(_ context.Context, r *request) {
	if retain := r.body.(*api.ChangeSnapshot).Retain; retain == nil || *retain || r.volume.Retained == 0 {
		return
	}
	add := r.atOnce
	if r.volume.Trashed() { // the snapshot may be its last hold
		add = r.postponed
	}
	add("snapshot", "released snapshot %.64q of %s", r.args[1], r.volume.GivenName())
}

func unprotectVolume(_ context.Context, r *request) {
	add := r.atOnce
	if r.volume.Trashed() {
		add = r.postponed
	}
	if r.volume.Protected {
		add("protection", "removed the protection of %s", r.volume.GivenName())
	}
}

func changeVolume(ctx context.Context, r *request) {
	in := r.body.(*api.ChangeVolume)
	if !isDriver(ctx) && weakens(r.volume.Policy, in) { // a driver applies its storage classes
		r.atOnce("durability", "lowered the durability of %s", r.volume.GivenName())
	}
	if in.HistorySeconds == nil {
		return
	}
	keep := settings.Duration(*in.HistorySeconds)
	if d := r.volume.Deferred; !d.HistoryAt.IsZero() && d.History == keep {
		return
	}
	var window time.Duration
	switch window, r.err = r.history(ctx); {
	case r.err != nil || window <= keep:
	case keep <= 0:
		r.postponed("history", "turned off the history of %s", r.volume.GivenName())
	default:
		r.postponed("history", "shortened the history of %s to %s", r.volume.GivenName(), units.FormatDuration(keep))
	}
}

// history asks the volume's owner, because only a served volume knows its window.
func (r *request) history(ctx context.Context) (time.Duration, error) {
	for began := time.Now(); ; {
		v, err := fleet.Ask(ctx, r.node.Fleet, r.volume.ID, fleet.Repeatable, fleet.Node.Volume)
		if state := cache.State(v.State); err != nil || state != cache.StateOpening && state != cache.StateStandby {
			return settings.Duration(v.History.Seconds), err
		}
		if time.Since(began) > base.DecideWithin || backoff.Sleep(ctx, 100*time.Millisecond) != nil {
			return 0, api.Errorf(api.CodeUnavailable, "cannot change the history of volume %s while it is not served: retry later", v.Name)
		}
	}
}

func weakens(p cache.Policy, in *api.ChangeVolume) bool {
	lowers := func(text *string, from cache.Level) bool {
		if text == nil {
			return false
		}
		level, err := cache.ParseLevel(*text)
		return err == nil && level < from
	}
	if in.OnUnmet != nil && p.OnUnmet != cache.Degrade {
		if to, err := cache.ParseOnUnmet(*in.OnUnmet); err == nil && to == cache.Degrade {
			return true
		}
	}
	later := in.RecoveryPointSeconds != nil && settings.Duration(*in.RecoveryPointSeconds) > p.RecoveryPoint
	return later || lowers(in.Ack, p.Ack) || lowers(in.Flush, p.Flush)
}

func changeLabels(_ context.Context, r *request) {
	in, labels := r.body.(*api.ChangeLabels), map[string]string{}
	maps.Copy(labels, r.state.Labels[r.volume.ID])
	maps.DeleteFunc(labels, func(key, _ string) bool { return slices.Contains(in.Remove, key) })
	maps.Copy(labels, in.Set)
	r.leaveSchedules(r.volume.Name, labels)
}

func renameVolume(_ context.Context, r *request) {
	r.leaveSchedules(r.body.(*api.RenameVolume).Name, r.state.Labels[r.volume.ID])
}

// leaveSchedules finds the schedules that would not select the volume with that name and those labels.
func (r *request) leaveSchedules(name string, labels map[string]string) {
	var left []string
	for _, x := range r.state.Schedules {
		if x.Select != nil && r.state.Covers(&x, r.volume) && !x.Select.Matches(name, labels) {
			left = append(left, x.Name)
		}
	}
	if len(left) > 0 {
		r.atOnce("schedule", "took %s out of %s", r.volume.Name, units.Names("schedule", left))
	}
}

func createSchedule(ctx context.Context, r *request) {
	in := r.body.(*api.CreateSchedule)
	if in.DryRun {
		return
	}
	var x catalog.Schedule
	x, r.err = snapshots.ParseSchedule(r.state, in.ScheduleSpec)
	switch has := r.state.Schedule(in.Name); {
	case r.err != nil:
	case has != nil && in.Replace && !has.Equal(x):
		r.postponed("schedule", "changed schedule %s", has.Name)
	case has == nil && r.inheritsSnapshots(ctx, &x):
		r.postponed("schedule", "created schedule %.40q, which may expire the snapshots of a former one", x.Name)
	}
}

// inheritsSnapshots reports whether a deleted schedule of that name may have left snapshots.
func (r *request) inheritsSnapshots(ctx context.Context, x *catalog.Schedule) bool {
	const parallel = 16
	var found atomic.Bool
	ctx, cancel := context.WithTimeout(ctx, base.DecideWithin)
	defer cancel()
	fleet.ForAll(r.state.Volumes, parallel, func(_ int, v catalog.Volume) {
		reachable := x.Select != nil || slices.Contains(x.Volumes, v.ID) // labels and names can change later
		if !reachable || v.Deleting != nil || v.InFirstImport() || found.Load() {
			return
		}
		all, err := fleet.Ask(ctx, r.node.Fleet, v.ID, fleet.Repeatable, fleet.Node.Snapshots)
		if err != nil || slices.ContainsFunc(all, func(s api.Snapshot) bool { return s.Schedule == x.Name && !s.Deleted }) {
			found.Store(true)
		}
	})
	return found.Load()
}

func deleteSchedule(_ context.Context, r *request) {
	if x := r.state.Schedule(r.args[0]); x != nil {
		r.atOnce("schedule", "deleted schedule %s", x.Name)
	}
}

// changeMirror announces every change: a key, a rate or a storage class can each make a mirror useless.
func changeMirror(_ context.Context, r *request) {
	if m := r.state.Mirror(r.args[0]); m != nil {
		r.atOnce("mirror", "changed mirror %s", m.Name)
	}
}

func removeMirror(_ context.Context, r *request) {
	if m := r.state.Mirror(r.args[0]); m != nil {
		r.atOnce("mirror", "removed mirror %s", m.Name)
	}
}

func changeNode(_ context.Context, r *request) {
	if r.body.(*api.ChangeNode).State == "gone" {
		r.atOnce("node", "removed node %.64q", r.args[0])
	}
}
