package volumes

import (
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
)

const week = 7 * 24 * time.Hour

func expire(t *catalog.Trash) { t.Remaining = time.Millisecond }

func TestDeleteAndUndelete(t *testing.T) {
	onEachPlatformIfLong(t, func(p *Platform) {
		ctx, again, old := p.Context(), api.Idempotent(p.Context()), p.Create("v")
		p.Fill("v", 1)
		p.Ok(ErrorOf(p.First.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{Name: "daily", Volumes: []string{"v"}, EverySeconds: 86400, Keep: 1}})))
		p.Attach("v", HostA)
		p.Fails(api.ReasonVolumeMapped, p.Last.DeleteVolume(ctx, "v", PurgeAfter(week)))
		p.Ok(ErrorOf(p.Last.DetachAll(ctx, "v")))
		p.Ok(ErrorOf(p.Last.ProtectVolume(ctx, "v")))
		p.Fails(api.ReasonVolumeProtected, p.Last.DeleteVolume(ctx, "v", PurgeAfter(week)))
		p.Ok(ErrorOf(p.Last.UnprotectVolume(ctx, "v")))
		for _, r := range []api.DeleteVolume{PurgeAfter(0), PurgeAfter(-week), {PurgeAfterSeconds: new(1e300)}, {PurgeAfterSeconds: new(60.0), Purge: true}} {
			p.Fails("invalid", p.Last.DeleteVolume(ctx, "v", r))
		}

		p.Ok(p.Last.DeleteVolume(again, old.UUID, PurgeAfter(week)))
		successor := p.Create("v")
		p.Fill("v", 2)
		p.Ok(p.First.DeleteVolume(again, old.UUID, PurgeAfter(time.Second))) // a late retry
		deleted, err := p.First.Volume(ctx, old.UUID)
		if err != nil || deleted.Trash.Name != "v" || deleted.Trash.PurgeAt.Sub(deleted.Trash.Deleted) != week {
			p.Fatalf("%+v, %v", deleted.Trash, err)
		}
		live, trash := p.Names(api.VolumeFilter{}), p.Names(api.VolumeFilter{Deleted: api.DeletedOnly})
		if state := p.Nodes[0].Parts.Catalog.State(); !slices.Equal(live, []string{"v"}) || !slices.Equal(trash, []string{deleted.Name}) || len(state.ActiveSchedules()) > 0 {
			p.Errorf("live %q, deleted %q, schedules %v", live, trash, state.ActiveSchedules())
		}
		for _, err := range []error{
			ErrorOf(p.Last.AttachVolume(ctx, old.UUID, HostA, api.AttachVolume{})),
			ErrorOf(p.Last.RenameVolume(ctx, old.UUID, api.RenameVolume{Name: "w"})),
			ErrorOf(p.Last.ChangeVolume(ctx, old.UUID, api.ChangeVolume{SizeBytes: new(int64(2 << 20))})),
			ErrorOf(p.Last.CreateSnapshot(ctx, old.UUID, api.CreateSnapshot{Name: "s"})),
			ErrorOf(p.Last.CloneVolume(ctx, old.UUID, api.CloneVolume{Name: "w"})),
		} {
			p.Fails(api.ReasonVolumeDeleted, err)
		}

		p.Fails(api.ReasonAlreadyExists, ErrorOf(p.Last.UndeleteVolume(again, "v", api.UndeleteVolume{})))
		p.Ok(p.Last.DeleteVolume(ctx, "v", PurgeAfter(week)))
		WantCode(p.T, ErrorOf(p.Last.UndeleteVolume(ctx, "v", api.UndeleteVolume{})), api.CodeConflict, "2 deleted volumes")
		for _, c := range []*api.Client{p.First, p.Last} {
			if back, err := c.UndeleteVolume(again, old.UUID, api.UndeleteVolume{}); err != nil || back.Name != "v" || back.NAA != old.NAA || back.Trash != nil {
				p.Fatalf("%+v, %v", back, err)
			}
		}
		p.EditTrash(successor, expire)
		p.AwaitPurge(successor)
		p.Fails(api.ReasonVolumeNotFound, ErrorOf(p.Last.UndeleteVolume(again, successor.UUID, api.UndeleteVolume{})))
		WantCode(p.T, ErrorOf(p.Last.UndeleteVolume(again, "v", api.UndeleteVolume{})), api.CodeConflict, "")
		p.Holds("v", 1)
		if state := p.Nodes[0].Parts.Catalog.State(); len(state.ActiveSchedules()) != 1 {
			p.Errorf("the schedule has not resumed: %v", state.Schedules)
		}
	})
}

func TestPurgeIgnoresTheWallClock(t *testing.T) {
	t.Parallel()
	c := NodeConfig(t)
	p := NewPlatform(t, StartNode(t, c))
	slow, fast := p.Create("slow"), p.Create("fast")
	p.Fill("slow", 1)
	for v, offset := range map[*api.Volume]time.Duration{&slow: -100 * week, &fast: 100 * week} {
		p.Ok(p.First.DeleteVolume(t.Context(), v.Name, PurgeAfter(time.Hour)))
		p.EditTrash(*v, func(t *catalog.Trash) { t.Deleted, t.Counted = t.Deleted.Add(offset), t.Counted.Add(offset) })
	}
	StopNode(t, p.Nodes[0])
	p = NewPlatform(t, StartNode(t, c))
	p.EditTrash(fast, expire)
	p.AwaitPurge(fast)
	p.Ok(ErrorOf(p.First.UndeleteVolume(t.Context(), "slow", api.UndeleteVolume{})))
	p.Holds("slow", 1)
}

func TestRetainedSnapshotsOutliveTheirVolume(t *testing.T) {
	testtier.SlowUnderRace(t)
	OnEachPlatform(t, func(p *Platform) {
		ctx, v := p.Context(), p.Create("v")
		p.Fill("v", 1)
		p.Ok(ErrorOf(p.Last.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "a"}))) // as if the request below had been interrupted
		a, err := p.Last.CreateSnapshot(api.Idempotent(ctx), "v", api.CreateSnapshot{Name: "a", Retain: true, Labels: &api.Labels{"k": "1"}})
		if err != nil || !a.Retain || a.Labels["k"] != "1" {
			p.Fatalf("%+v, %v", a, err)
		}
		p.Ok(ErrorOf(p.Last.CreateGroupSnapshot(ctx, api.CreateGroupSnapshot{Volumes: []string{"v"}, Name: "b", Retain: true})))
		p.Fails("invalid", ErrorOf(p.Last.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "c", Labels: &api.Labels{"": ""}})))
		p.Fails(api.ReasonSnapshotNotFound, ErrorOf(p.Last.Snapshot(ctx, "v", "c")))
		for _, r := range []api.DeleteVolume{{}, {Purge: true}, {Purge: true, Lost: true}} {
			p.Fails(api.ReasonSnapshotRetained, p.Last.DeleteVolume(ctx, "v", r))
		}
		p.Ok(p.Last.DeleteVolume(ctx, "v", PurgeAfter(time.Second)))
		Until(p.T, "the time is up", func() bool { return p.Entry(v).Trash.Remaining == 0 })
		p.Ok(ErrorOf(p.Last.CloneVolume(ctx, v.UUID, api.CloneVolume{Snapshot: a.UUID, Name: "v"})))
		p.Ok(ErrorOf(p.Last.ChangeSnapshot(ctx, v.UUID, "b", api.ChangeSnapshot{Retain: new(false)})))
		if held, err := p.Last.Volume(ctx, v.UUID); err != nil || held.Trash.HeldBy != "1 retained snapshot" {
			p.Fatalf("%+v, %v", held.Trash, err)
		}
		p.Ok(p.Last.DeleteSnapshot(ctx, v.UUID, a.UUID))
		Until(p.T, "the volume is purged", func() bool { return p.Entry(v) == nil })
		p.Holds("v", 1)
		if left := p.Nodes[0].Parts.Catalog.State().SnapshotInfos; len(left) > 0 {
			p.Errorf("left: %+v", left)
		}
	})
}

// The site that deleted a volume must not purge it after another site has restored it.
func TestTrashAtAFormerOwner(t *testing.T) {
	t.Parallel()
	p, other := NewPlatform(t, StartNode(t, NodeConfig(t))), NewPlatform(t, StartNode(t, NodeConfig(t)))
	ctx, v := t.Context(), p.Create("v")
	p.Ok(ErrorOf(p.First.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s", Retain: true, Labels: &api.Labels{"k": "1"}})))
	p.Fill("v", 1)
	p.Ok(p.First.DeleteVolume(ctx, "v", PurgeAfter(week)))
	p.Ok(ErrorOf(p.First.WaitVolume(ctx, v.UUID, api.WaitVolume{Level: "object"})))
	export, err := p.First.ExportConfig(ctx, api.ExportConfig{})
	p.Ok(err)
	p.Ok(ErrorOf(p.First.ChangeSnapshot(ctx, v.UUID, "s", api.ChangeSnapshot{Retain: new(false)})))

	p.Ok(ErrorOf(other.First.RestoreVolume(ctx, api.RestoreVolume{From: v.Bucket, Volume: v.UUID, As: export.Volumes[0].Name})))
	export.Targets = nil
	export.Snapshots = append(export.Snapshots, api.ExportedSnapshot{UUID: uuid.NewString(), VolumeUUID: v.UUID, Retain: true})
	imported, err := other.First.ImportConfig(ctx, api.ImportConfig{Export: export})
	if err != nil || len(imported.Warnings) != 1 || other.Entry(v).Trashed() {
		t.Fatalf("%+v, %v", imported, err)
	}
	Until(t, "the record of the missing snapshot is dropped", func() bool { return other.Entry(v).Retained == 1 })
	if s, err := other.First.Snapshot(ctx, v.UUID, "s"); err != nil || !s.Retain || s.Labels["k"] != "1" {
		t.Errorf("%+v, %v", s, err)
	}

	p.EditTrash(v, expire)
	Until(t, "the purge is given up", func() bool { e := p.Entry(v); return e.Trash.Remaining > time.Hour && e.Deleting == nil })
	other.Holds(v.UUID, 1)
	p.Ok(ErrorOf(other.First.VerifyVolume(ctx, v.UUID)))
}

func TestGroupScheduleGoesOnWithoutADeletedVolume(t *testing.T) {
	t.Parallel()
	p := NewPlatform(t, StartNode(t, NodeConfig(t)))
	ctx, deleted := t.Context(), p.Create("deleted")
	p.Create("v")
	p.Ok(ErrorOf(p.First.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{Name: "s", Volumes: []string{"deleted", "v"}, EverySeconds: 1, Keep: 1}})))
	newest := func(volume string) (name string, count int) {
		v, err := p.First.Volume(ctx, volume)
		p.Ok(err)
		return v.Snapshots.Latest, v.Snapshots.Count
	}
	Until(t, "the schedule runs", func() bool { _, count := newest("deleted"); return count > 0 })
	p.Ok(p.First.DeleteVolume(ctx, "deleted", PurgeAfter(week)))
	last, _ := newest(deleted.UUID)
	Until(t, "the other volume's snapshot is replaced", func() bool { name, count := newest("v"); return name > last && count == 1 })
	if _, count := newest(deleted.UUID); count == 0 {
		t.Error("the deleted volume has lost its snapshots")
	}
}
