package volumes

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// Old snapshots of the schedule "auto" meet a new site, an old export, and an operator who shortens
// the retention.
func TestTieredScheduleOverOldSnapshots(t *testing.T) {
	t.Parallel()
	cfg, ctx := NodeConfig(t), t.Context()
	n := StartNode(t, cfg)
	v := CreateVolume(t, n, api.CreateVolume{Name: "db", SizeBytes: 1 << 20, Target: IQN})
	// Yearly periods keep the test away from a boundary.
	spec := api.ScheduleSpec{Name: "auto", Volumes: []string{"db"}, KeepYearly: 3, At: "02:30", TimeZone: "America/New_York"}
	for _, name := range []string{"20190601", "20200601", "manual", "20210601", "20210701", "20220601"} {
		var o cache.SnapshotOptions
		if name != "manual" {
			name, o.Schedule = "auto-"+name+"T000000Z", "auto"
		}
		if _, err := v.CreateSnapshot(ctx, name, o); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := n.MapLUN(ctx, IQN, api.MapLUN{Volume: "db@auto-20190601T000000Z"}); err != nil {
		t.Fatal(err)
	}
	await := func(want string) {
		t.Helper()
		Until(t, "the snapshots are "+want, func() bool {
			all, _ := n.Snapshots(ctx, "db")
			var got []string
			for _, s := range all {
				if got = append(got, strings.TrimSuffix(strings.TrimPrefix(s.Name, "auto-"), "T000000Z")); s.Name > "auto-2023" && s.Schedule != "" {
					got[len(got)-1] = "now"
				}
			}
			return strings.Join(got, " ") == want
		})
	}

	dry, err := n.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: spec, DryRun: true})
	if want := []string{"db@auto-20200601T000000Z", "db@auto-20210701T000000Z"}; err != nil || !slices.Equal(dry.WouldDelete, want) || len(n.Parts.Catalog.State().Schedules) > 0 {
		t.Fatalf("dry run: %+v, %v", dry, err)
	}
	if next := dry.Next.UTC(); next.YearDay() != 1 || next.Format(time.TimeOnly) != "07:30:00" {
		t.Errorf("next: %s", next)
	}

	export, err := n.ExportConfig(ctx, api.ExportConfig{})
	if err != nil {
		t.Fatal(err)
	}
	export.Schedules = []api.ScheduleSpec{spec}
	export.Schedules[0].Volumes, export.Schedules[0].KeepYearly = []string{v.ID.String()}, 1
	imported, err := n.ImportConfig(ctx, api.ImportConfig{Export: export, DryRun: true})
	if want := "snapshot schedule create db auto --at 02:30 --time-zone America/New_York --keep 2 --keep-yearly 3"; err != nil || !slices.Contains(imported.Changes, want) || len(imported.Warnings) != 1 {
		t.Errorf("import: %+v, %v", imported, err)
	}

	if got, err := n.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: spec}); err != nil || got.Expired != 2 || got.Replaced != nil {
		t.Fatalf("adoption: %+v, %v", got, err)
	}
	await("20190601 manual 20210601 20220601 now")
	StopNode(t, n)
	n = StartNode(t, cfg)
	if export, err = n.ExportConfig(ctx, api.ExportConfig{}); err == nil {
		imported, err = n.ImportConfig(ctx, api.ImportConfig{Export: export})
	}
	if err != nil || export.Schedules[0].At != spec.At || len(imported.Changes)+len(imported.Warnings) > 0 {
		t.Errorf("the export does not round-trip: %+v, %+v, %v", export.Schedules, imported, err)
	}
	spec.KeepYearly = 1
	_, err = n.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: spec})
	WantCode(t, err, api.CodeConflict, "--replace")
	await("20190601 manual 20210601 20220601 now")
	Until(t, "the schedule is replaced", func() bool {
		_, err = n.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: spec, Replace: true})
		return err == nil
	})
	await("20190601 manual now")
}

// The second release would fail to read these settings, or run the schedule without its tiers.
func TestRetentionWaitsForFormatLevel4(t *testing.T) {
	t.Parallel()
	n, ctx := StartNode(t, NodeConfig(t)), t.Context()
	CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})
	if _, err := n.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"}); err != nil {
		t.Fatal(err)
	}
	for _, level := range []uint8{meta.LevelFormat3, meta.LevelFormat4} {
		if err := catalog.SetLevel(n.Parts.Catalog, level); err != nil {
			t.Fatal(err)
		}
		errs := map[string]error{}
		for name, s := range map[string]api.ScheduleSpec{"tier": {KeepDaily: 1}, "zone": {Keep: 1, TimeZone: "UTC"}, "count": {Keep: 3000, EverySeconds: 3600}} {
			s.Name, s.Volumes = name, []string{"v"}
			_, errs[name] = n.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: s})
		}
		_, errs["create"] = n.CreateVolume(ctx, api.CreateVolume{Name: "w", SizeBytes: 1 << 20, RecoveryPointSeconds: 60})
		_, errs["clone"] = n.CloneVolume(ctx, "v", api.CloneVolume{Snapshot: "s", Name: "c", RecoveryPointSeconds: new(60.0)})
		_, errs["set"] = n.ChangeVolume(ctx, "v", api.ChangeVolume{RecoveryPointSeconds: new(60.0)})
		for feature, err := range errs {
			if level < meta.LevelFormat4 && api.ReasonOf(err) != api.ReasonUpgradeIncomplete || level == meta.LevelFormat4 && err != nil {
				t.Errorf("%s at level %d: %v", feature, level, err)
			}
		}
	}
}

func TestScheduleStateAgreesWithItsProblem(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		site, _ := CheckedSite(t)
		want := func(after time.Duration, failing bool) {
			t.Helper()
			time.Sleep(after)
			all, err := site.Schedules(t.Context())
			NoError(t, err)
			if p := ProblemOf(t, site.Node, api.ProblemScheduleFailing); (p != nil) != failing || (all[0].Error != "") != failing {
				t.Fatalf("want failing = %v, got error %q and problem %+v", failing, all[0].Error, p)
			}
		}
		start := time.Now().UTC().Add(20 * time.Second)
		for i := range time.Duration(110) { // take the names that the schedule will try
			name := "auto-" + start.Add(i*time.Second).Format("20060102T150405Z")
			NoError(t, ErrorOf(site.CreateSnapshot(t.Context(), "v", api.CreateSnapshot{Name: name})))
		}
		time.Sleep(time.Until(start))
		spec := api.ScheduleSpec{Name: "auto", Select: &api.VolumeSelection{}, EverySeconds: 3600, Keep: 2}
		NoError(t, ErrorOf(site.CreateSchedule(t.Context(), api.CreateSchedule{ScheduleSpec: spec})))
		want(109*time.Second, true)
		site.Machine.Site.SetKeys(strings.Repeat("2", 64)) // locks the volume
		site.Restart()
		want(time.Second, true) // before the first attempt
		want(10*time.Second, false)
	})
}
