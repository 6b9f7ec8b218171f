package gateway

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func (s churnSite) schedule(selection api.VolumeSelection, every float64, keep int, history float64) error {
	spec := api.ScheduleSpec{Name: "auto", Select: &selection, EverySeconds: every, Keep: keep, HistorySeconds: history}
	return errorOf(s.client().CreateSchedule(s.t.Context(), api.CreateSchedule{ScheduleSpec: spec, Replace: true}))
}

func (s churnSite) label(name string, labels api.Labels) error {
	return errorOf(s.client().ChangeLabels(s.t.Context(), name, api.ChangeLabels{Set: labels}))
}

// awaitCover waits until a volume has that many snapshots and seconds of history.
func (s churnSite) awaitCover(name string, snapshots int, history float64) {
	s.t.Helper()
	noError(s.t, retrySimulated(func() error {
		v, err := s.client().Volume(s.t.Context(), name)
		if err == nil && (v.Snapshots.Count != snapshots || v.History.Seconds != history) {
			return fmt.Errorf("volume %s has %d snapshots and %v s of history", name, v.Snapshots.Count, v.History.Seconds)
		}
		return err
	}))
}

func (s churnSite) schedules() []api.Schedule {
	all, err := s.client().Schedules(s.t.Context())
	noError(s.t, err)
	return all
}

func TestSelectionCoversMoreThanAGroup(t *testing.T) {
	runChurnSite(t, siteOptions{level: 4}, func(t *testing.T, s churnSite) {
		wantCode(t, s.schedule(api.VolumeSelection{}, 3600, 1, 0), api.CodeConflict, "upgrade finalize")
		noError(t, errorOf(s.client().FinalizeUpgrade(t.Context())))
		noError(t, errors.Join(s.schedule(api.VolumeSelection{}, 3600, 1, 0), s.create("only"), s.purge("only")))
		s.crash()
		noError(t, s.start())
		s.each(api.MaxGroup+1, func(i int) error { return s.create(fmt.Sprint("vm", i)) })
		for i := range api.MaxGroup + 1 {
			s.awaitCover(fmt.Sprint("vm", i), 1, 0)
		}
	})
}

func TestSelectionFollowsLabelsAndOwners(t *testing.T) {
	runChurnSite(t, siteOptions{nodes: 3}, func(t *testing.T, s churnSite) {
		ctx, gold := t.Context(), api.Labels{"tier": "gold"}
		create := func(name string, labels api.Labels, history float64) error {
			return errorOf(s.client().CreateVolume(api.Idempotent(ctx), api.CreateVolume{Name: name, SizeBytes: 1 << 20, Labels: &labels, HistorySeconds: history}))
		}
		noError(t, errors.Join(s.schedule(api.VolumeSelection{Prefix: "vm-", Labels: []string{"tier=gold"}, ExcludeLabels: []string{"scratch"}}, 10, 2, 600),
			create("vm-short", gold, 60), create("vm-long", gold, 3600), create("other", gold, 0),
			create("vm-later", api.Labels{"tier": "golden"}, 0), create("vm-scratch", api.Labels{"tier": "gold", "scratch": ""}, 0)))
		s.awaitCover("vm-short", 2, 600)
		s.awaitCover("vm-long", 2, 3600)
		noError(t, create("vm-short", gold, 60)) // a driver repeats its request
		time.Sleep(2 * time.Second)              // the overview is cached
		o, err := s.client().Overview(ctx)
		noError(t, err)
		for _, v := range o.Volumes {
			want := []string{"snapshot", "history", "mirror", "schedule"}
			if v.Name == "vm-short" || v.Name == "vm-long" {
				want = []string{"mirror"}
			}
			if !slices.Equal(v.Lacks, want) {
				t.Errorf("%s lacks %v", v.Name, v.Lacks)
			}
		}

		off := api.ChangeVolume{HistorySeconds: new(0.0)}
		wantCode(t, errorOf(s.client().ChangeVolume(ctx, "vm-short", off)), api.CodeConflict, "schedule auto")
		noError(t, errors.Join(s.label("vm-short", api.Labels{"tier": "none"}), s.label("vm-later", gold), errorOf(s.client().ChangeVolume(ctx, "vm-short", off))))
		noError(t, s.schedule(api.VolumeSelection{Labels: []string{"tier=gold"}}, 10, 1, 600))
		s.nodes[2].crash()
		for _, name := range []string{"vm-later", "vm-scratch", "other"} {
			s.awaitCover(name, 1, 600)
		}
		s.awaitCover("vm-long", 1, 3600)
		s.awaitCover("vm-short", 2, 0)
	})
}

func TestImportedSelectionExpiresNothing(t *testing.T) {
	runChurnSite(t, siteOptions{}, func(t *testing.T, s churnSite) {
		ctx, selection := t.Context(), api.VolumeSelection{Labels: []string{"tier"}}
		noError(t, errors.Join(s.create("v"), s.label("v", api.Labels{"tier": "gold"}), s.schedule(selection, 3600, 1, 0)))
		outdated, err := s.client().ExportConfig(ctx, api.ExportConfig{})
		noError(t, errors.Join(err, s.schedule(selection, 5, 3, 0)))
		s.awaitCover("v", 3, 0)
		noError(t, errors.Join(s.client().DeleteSchedule(ctx, "auto"), s.client().Drain(ctx), s.stop()))

		next := churnSite{s.w.newSite("b", s.options), t}
		out, err := next.client().ImportConfig(ctx, api.ImportConfig{Export: outdated, SkipMissing: true})
		if err != nil || len(next.schedules()) > 0 || !strings.Contains(fmt.Sprint(out.Warnings), "create auto --label 'tier'") {
			t.Fatalf("before the restore: %+v, %v", out, err)
		}
		noError(t, errorOf(next.client().RestoreVolume(ctx, api.RestoreVolume{From: s.options.bucket.url, Volume: "v"})))
		noError(t, errorOf(next.client().ImportConfig(ctx, api.ImportConfig{Export: outdated})))
		if all := next.schedules(); len(all) != 1 || all[0].Keep != 3 || !slices.Equal(all[0].Volumes, []string{"v"}) {
			t.Errorf("%+v", all)
		}
	})
}

func TestPromotionBringsSelections(t *testing.T) {
	runPair(t, siteOptions{}, func(t *testing.T, p *sitePair) {
		a, b := churnSite{p.a, t}, churnSite{p.b, t}
		noError(t, a.schedule(api.VolumeSelection{Prefix: "v"}, 3600, 3, 600))
		want := a.schedules()[0].ScheduleSpec
		p.switchOver(p.a, p.b)
		if got := b.schedules(); len(got) != 1 || !reflect.DeepEqual(got[0].ScheduleSpec, want) || len(a.schedules()) > 0 {
			t.Fatalf("%+v, and at the standby %+v", got, a.schedules())
		}
		noError(t, errors.Join(b.create("v2"), b.schedule(api.VolumeSelection{}, 5, 3, 600)))
		b.awaitCover("v2", 3, 600)

		// The standby's own schedule of that name keeps less.
		noError(t, errors.Join(b.schedule(api.VolumeSelection{}, 3600, 3, 600), a.schedule(api.VolumeSelection{}, 3600, 1, 0)))
		p.switchOver(p.b, p.a)
		time.Sleep(30 * time.Second)
		a.awaitCover("v2", 3, 600)
	})
}
