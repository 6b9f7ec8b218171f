package gateway

import (
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/internal/testtier"
)

const week = 7 * 24 * time.Hour

func purgeAfter(d time.Duration) api.DeleteVolume {
	return api.DeleteVolume{PurgeAfterSeconds: new(d.Seconds())}
}

func (p *platform) names(f api.VolumeFilter) (names []string) {
	p.Helper()
	all, err := p.last.ListVolumes(p.Context(), f)
	p.ok(err)
	for _, v := range all {
		names = append(names, v.Name)
	}
	return names
}

// editTrash changes the record of a deleted volume, as the passing of time or a wrong clock would.
func (p *platform) editTrash(v api.Volume, edit func(*catalog.Trash)) {
	p.Helper()
	p.ok(errorOf(p.nodes[0].volumes.Load().Update(func(s *catalog.State) error {
		edit(&s.VolumeByID(uuid.MustParse(v.UUID)).Trash)
		return nil
	})))
}

func expire(t *catalog.Trash) { t.Remaining = time.Millisecond }

func (p *platform) entry(v api.Volume) *catalog.Volume {
	state := p.nodes[0].catalog.State()
	return state.VolumeByID(uuid.MustParse(v.UUID))
}

func (p *platform) awaitPurge(v api.Volume) {
	p.Helper()
	until(p.T, v.Name+" is purged", func() bool { return p.entry(v) == nil })
	stored, err := InspectBucket(p.Context(), v.Bucket, false, new(ReadSoFar))
	if err != nil || slices.ContainsFunc(stored, func(s api.BucketVolume) bool { return s.UUID == v.UUID && !s.Purging }) {
		p.Errorf("the bucket has %+v, %v", stored, err)
	}
}

func TestDeleteAndUndelete(t *testing.T) {
	onEachPlatformIfLong(t, func(p *platform) {
		ctx, again, old := p.Context(), api.Idempotent(p.Context()), p.create("v")
		p.fill("v", 1)
		p.ok(errorOf(p.first.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{Name: "daily", Volumes: []string{"v"}, EverySeconds: 86400, Keep: 1}})))
		p.attach("v", hostA)
		p.fails(api.ReasonVolumeMapped, p.last.DeleteVolume(ctx, "v", purgeAfter(week)))
		p.ok(errorOf(p.last.DetachAll(ctx, "v")))
		p.ok(errorOf(p.last.ProtectVolume(ctx, "v")))
		p.fails(api.ReasonVolumeProtected, p.last.DeleteVolume(ctx, "v", purgeAfter(week)))
		p.ok(errorOf(p.last.UnprotectVolume(ctx, "v")))
		for _, r := range []api.DeleteVolume{purgeAfter(0), purgeAfter(-week), {PurgeAfterSeconds: new(1e300)}, {PurgeAfterSeconds: new(60.0), Purge: true}} {
			p.fails("invalid", p.last.DeleteVolume(ctx, "v", r))
		}

		p.ok(p.last.DeleteVolume(again, old.UUID, purgeAfter(week)))
		successor := p.create("v")
		p.fill("v", 2)
		p.ok(p.first.DeleteVolume(again, old.UUID, purgeAfter(time.Second))) // a late retry
		deleted, err := p.first.Volume(ctx, old.UUID)
		if err != nil || deleted.Trash.Name != "v" || deleted.Trash.PurgeAt.Sub(deleted.Trash.Deleted) != week {
			p.Fatalf("%+v, %v", deleted.Trash, err)
		}
		live, trash := p.names(api.VolumeFilter{}), p.names(api.VolumeFilter{Deleted: api.DeletedOnly})
		if state := p.nodes[0].catalog.State(); !slices.Equal(live, []string{"v"}) || !slices.Equal(trash, []string{deleted.Name}) || len(state.ActiveSchedules()) > 0 {
			p.Errorf("live %q, deleted %q, schedules %v", live, trash, state.ActiveSchedules())
		}
		for _, err := range []error{
			errorOf(p.last.AttachVolume(ctx, old.UUID, hostA, api.AttachVolume{})),
			errorOf(p.last.RenameVolume(ctx, old.UUID, api.RenameVolume{Name: "w"})),
			errorOf(p.last.ChangeVolume(ctx, old.UUID, api.ChangeVolume{SizeBytes: new(int64(2 << 20))})),
			errorOf(p.last.CreateSnapshot(ctx, old.UUID, api.CreateSnapshot{Name: "s"})),
			errorOf(p.last.CloneVolume(ctx, old.UUID, api.CloneVolume{Name: "w"})),
		} {
			p.fails(api.ReasonVolumeDeleted, err)
		}

		p.fails(api.ReasonAlreadyExists, errorOf(p.last.UndeleteVolume(again, "v", api.UndeleteVolume{})))
		p.ok(p.last.DeleteVolume(ctx, "v", purgeAfter(week)))
		wantCode(p.T, errorOf(p.last.UndeleteVolume(ctx, "v", api.UndeleteVolume{})), api.CodeConflict, "2 deleted volumes")
		for _, c := range []*api.Client{p.first, p.last} {
			if back, err := c.UndeleteVolume(again, old.UUID, api.UndeleteVolume{}); err != nil || back.Name != "v" || back.NAA != old.NAA || back.Trash != nil {
				p.Fatalf("%+v, %v", back, err)
			}
		}
		p.editTrash(successor, expire)
		p.awaitPurge(successor)
		p.fails(api.ReasonVolumeNotFound, errorOf(p.last.UndeleteVolume(again, successor.UUID, api.UndeleteVolume{})))
		wantCode(p.T, errorOf(p.last.UndeleteVolume(again, "v", api.UndeleteVolume{})), api.CodeConflict, "")
		p.holds("v", 1)
		if state := p.nodes[0].catalog.State(); len(state.ActiveSchedules()) != 1 {
			p.Errorf("the schedule has not resumed: %v", state.Schedules)
		}
	})
}

func TestPurgeIgnoresTheWallClock(t *testing.T) {
	t.Parallel()
	c := testConfig(t)
	p := newPlatform(t, startNode(t, c))
	slow, fast := p.create("slow"), p.create("fast")
	p.fill("slow", 1)
	for v, offset := range map[*api.Volume]time.Duration{&slow: -100 * week, &fast: 100 * week} {
		p.ok(p.first.DeleteVolume(t.Context(), v.Name, purgeAfter(time.Hour)))
		p.editTrash(*v, func(t *catalog.Trash) { t.Deleted, t.Counted = t.Deleted.Add(offset), t.Counted.Add(offset) })
	}
	stopNode(t, p.nodes[0])
	p = newPlatform(t, startNode(t, c))
	p.editTrash(fast, expire)
	p.awaitPurge(fast)
	p.ok(errorOf(p.first.UndeleteVolume(t.Context(), "slow", api.UndeleteVolume{})))
	p.holds("slow", 1)
}

func TestRetainedSnapshotsOutliveTheirVolume(t *testing.T) {
	testtier.SlowUnderRace(t)
	onEachPlatform(t, func(p *platform) {
		ctx, v := p.Context(), p.create("v")
		p.fill("v", 1)
		p.ok(errorOf(p.last.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "a"}))) // as if the request below had been interrupted
		a, err := p.last.CreateSnapshot(api.Idempotent(ctx), "v", api.CreateSnapshot{Name: "a", Retain: true, Labels: &api.Labels{"k": "1"}})
		if err != nil || !a.Retain || a.Labels["k"] != "1" {
			p.Fatalf("%+v, %v", a, err)
		}
		p.ok(errorOf(p.last.CreateGroupSnapshot(ctx, api.CreateGroupSnapshot{Volumes: []string{"v"}, Name: "b", Retain: true})))
		p.fails("invalid", errorOf(p.last.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "c", Labels: &api.Labels{"": ""}})))
		p.fails(api.ReasonSnapshotNotFound, errorOf(p.last.Snapshot(ctx, "v", "c")))
		for _, r := range []api.DeleteVolume{{}, {Purge: true}, {Purge: true, Lost: true}} {
			p.fails(api.ReasonSnapshotRetained, p.last.DeleteVolume(ctx, "v", r))
		}
		p.ok(p.last.DeleteVolume(ctx, "v", purgeAfter(time.Second)))
		until(p.T, "the time is up", func() bool { return p.entry(v).Trash.Remaining == 0 })
		p.ok(errorOf(p.last.CloneVolume(ctx, v.UUID, api.CloneVolume{Snapshot: a.UUID, Name: "v"})))
		p.ok(errorOf(p.last.ChangeSnapshot(ctx, v.UUID, "b", api.ChangeSnapshot{Retain: new(false)})))
		if held, err := p.last.Volume(ctx, v.UUID); err != nil || held.Trash.HeldBy != "1 retained snapshot" {
			p.Fatalf("%+v, %v", held.Trash, err)
		}
		p.ok(p.last.DeleteSnapshot(ctx, v.UUID, a.UUID))
		until(p.T, "the volume is purged", func() bool { return p.entry(v) == nil })
		p.holds("v", 1)
		if left := p.nodes[0].catalog.State().SnapshotInfos; len(left) > 0 {
			p.Errorf("left: %+v", left)
		}
	})
}

// The site that deleted a volume must not purge it after another site has restored it.
func TestTrashAtAFormerOwner(t *testing.T) {
	t.Parallel()
	p, other := newPlatform(t, startNode(t, testConfig(t))), newPlatform(t, startNode(t, testConfig(t)))
	ctx, v := t.Context(), p.create("v")
	p.ok(errorOf(p.first.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s", Retain: true, Labels: &api.Labels{"k": "1"}})))
	p.fill("v", 1)
	p.ok(p.first.DeleteVolume(ctx, "v", purgeAfter(week)))
	p.ok(errorOf(p.first.WaitVolume(ctx, v.UUID, api.WaitVolume{Level: "object"})))
	export, err := p.first.ExportConfig(ctx, api.ExportConfig{})
	p.ok(err)
	p.ok(errorOf(p.first.ChangeSnapshot(ctx, v.UUID, "s", api.ChangeSnapshot{Retain: new(false)})))

	p.ok(errorOf(other.first.RestoreVolume(ctx, api.RestoreVolume{From: v.Bucket, Volume: v.UUID, As: export.Volumes[0].Name})))
	export.Targets = nil
	export.Snapshots = append(export.Snapshots, api.ExportedSnapshot{UUID: uuid.NewString(), VolumeUUID: v.UUID, Retain: true})
	imported, err := other.first.ImportConfig(ctx, api.ImportConfig{Export: export})
	if err != nil || len(imported.Warnings) != 1 || other.entry(v).Trashed() {
		t.Fatalf("%+v, %v", imported, err)
	}
	until(t, "the record of the missing snapshot is dropped", func() bool { return other.entry(v).Retained == 1 })
	if s, err := other.first.Snapshot(ctx, v.UUID, "s"); err != nil || !s.Retain || s.Labels["k"] != "1" {
		t.Errorf("%+v, %v", s, err)
	}

	p.editTrash(v, expire)
	until(t, "the purge is given up", func() bool { e := p.entry(v); return e.Trash.Remaining > time.Hour && e.Deleting == nil })
	other.holds(v.UUID, 1)
	p.ok(errorOf(other.first.VerifyVolume(ctx, v.UUID)))
}

func TestGroupScheduleGoesOnWithoutADeletedVolume(t *testing.T) {
	t.Parallel()
	p := newPlatform(t, startNode(t, testConfig(t)))
	ctx, deleted := t.Context(), p.create("deleted")
	p.create("v")
	p.ok(errorOf(p.first.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{Name: "s", Volumes: []string{"deleted", "v"}, EverySeconds: 1, Keep: 1}})))
	newest := func(volume string) (name string, count int) {
		v, err := p.first.Volume(ctx, volume)
		p.ok(err)
		return v.Snapshots.Latest, v.Snapshots.Count
	}
	until(t, "the schedule runs", func() bool { _, count := newest("deleted"); return count > 0 })
	p.ok(p.first.DeleteVolume(ctx, "deleted", purgeAfter(week)))
	last, _ := newest(deleted.UUID)
	until(t, "the other volume's snapshot is replaced", func() bool { name, count := newest("v"); return name > last && count == 1 })
	if _, count := newest(deleted.UUID); count == 0 {
		t.Error("the deleted volume has lost its snapshots")
	}
}
