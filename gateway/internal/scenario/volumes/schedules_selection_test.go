package volumes

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestSelectionCoversMoreThanAGroup(t *testing.T) {
	RunChurnSite(t, SiteOptions{Level: 4}, func(t *testing.T, s ChurnSite) {
		WantCode(t, s.Schedule(api.VolumeSelection{}, 3600, 1, 0), api.CodeConflict, "upgrade finalize")
		NoError(t, ErrorOf(s.Client().FinalizeUpgrade(t.Context())))
		NoError(t, errors.Join(s.Schedule(api.VolumeSelection{}, 3600, 1, 0), s.Create("only"), s.Purge("only")))
		s.Crash()
		NoError(t, s.Start())
		s.Each(api.MaxGroup+1, func(i int) error { return s.Create(fmt.Sprint("vm", i)) })
		for i := range api.MaxGroup + 1 {
			s.AwaitCover(fmt.Sprint("vm", i), 1, 0)
		}
	})
}

func TestSelectionFollowsLabelsAndOwners(t *testing.T) {
	RunChurnSite(t, SiteOptions{Nodes: 3}, func(t *testing.T, s ChurnSite) {
		ctx, gold := t.Context(), api.Labels{"tier": "gold"}
		create := func(name string, labels api.Labels, history float64) error {
			return ErrorOf(s.Client().CreateVolume(api.Idempotent(ctx), api.CreateVolume{Name: name, SizeBytes: 1 << 20, Labels: &labels, HistorySeconds: history}))
		}
		NoError(t, errors.Join(s.Schedule(api.VolumeSelection{Prefix: "vm-", Labels: []string{"tier=gold"}, ExcludeLabels: []string{"scratch"}}, 10, 2, 600),
			create("vm-short", gold, 60), create("vm-long", gold, 3600), create("other", gold, 0),
			create("vm-later", api.Labels{"tier": "golden"}, 0), create("vm-scratch", api.Labels{"tier": "gold", "scratch": ""}, 0)))
		s.AwaitCover("vm-short", 2, 600)
		s.AwaitCover("vm-long", 2, 3600)
		NoError(t, create("vm-short", gold, 60)) // a driver repeats its request
		time.Sleep(2 * time.Second)              // the overview is cached
		o, err := s.Client().Overview(ctx)
		NoError(t, err)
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
		WantCode(t, ErrorOf(s.Client().ChangeVolume(ctx, "vm-short", off)), api.CodeConflict, "schedule auto")
		NoError(t, errors.Join(s.Label("vm-short", api.Labels{"tier": "none"}), s.Label("vm-later", gold), ErrorOf(s.Client().ChangeVolume(ctx, "vm-short", off))))
		NoError(t, s.Schedule(api.VolumeSelection{Labels: []string{"tier=gold"}}, 10, 1, 600))
		s.Nodes[2].Crash()
		for _, name := range []string{"vm-later", "vm-scratch", "other"} {
			s.AwaitCover(name, 1, 600)
		}
		s.AwaitCover("vm-long", 1, 3600)
		s.AwaitCover("vm-short", 2, 0)
	})
}

func TestImportedSelectionExpiresNothing(t *testing.T) {
	RunChurnSite(t, SiteOptions{}, func(t *testing.T, s ChurnSite) {
		ctx, selection := t.Context(), api.VolumeSelection{Labels: []string{"tier"}}
		NoError(t, errors.Join(s.Create("v"), s.Label("v", api.Labels{"tier": "gold"}), s.Schedule(selection, 3600, 1, 0)))
		outdated, err := s.Client().ExportConfig(ctx, api.ExportConfig{})
		NoError(t, errors.Join(err, s.Schedule(selection, 5, 3, 0)))
		s.AwaitCover("v", 3, 0)
		NoError(t, errors.Join(s.Client().DeleteSchedule(ctx, "auto"), s.Client().Drain(ctx), s.Stop()))

		next := ChurnSite{WorldSite: s.W.NewSite("b", s.Options), T: t}
		out, err := next.Client().ImportConfig(ctx, api.ImportConfig{Export: outdated, SkipMissing: true})
		if err != nil || len(next.Schedules()) > 0 || !strings.Contains(fmt.Sprint(out.Warnings), "create auto --label 'tier'") {
			t.Fatalf("before the restore: %+v, %v", out, err)
		}
		NoError(t, ErrorOf(next.Client().RestoreVolume(ctx, api.RestoreVolume{From: s.Options.Bucket.URL, Volume: "v"})))
		NoError(t, ErrorOf(next.Client().ImportConfig(ctx, api.ImportConfig{Export: outdated})))
		if all := next.Schedules(); len(all) != 1 || all[0].Keep != 3 || !slices.Equal(all[0].Volumes, []string{"v"}) {
			t.Errorf("%+v", all)
		}
	})
}

func TestPromotionBringsSelections(t *testing.T) {
	RunPair(t, SiteOptions{}, func(t *testing.T, p *SitePair) {
		a, b := ChurnSite{WorldSite: p.A, T: t}, ChurnSite{WorldSite: p.B, T: t}
		NoError(t, a.Schedule(api.VolumeSelection{Prefix: "v"}, 3600, 3, 600))
		want := a.Schedules()[0].ScheduleSpec
		p.SwitchOver(p.A, p.B)
		if got := b.Schedules(); len(got) != 1 || !reflect.DeepEqual(got[0].ScheduleSpec, want) || len(a.Schedules()) > 0 {
			t.Fatalf("%+v, and at the standby %+v", got, a.Schedules())
		}
		NoError(t, errors.Join(b.Create("v2"), b.Schedule(api.VolumeSelection{}, 5, 3, 600)))
		b.AwaitCover("v2", 3, 600)

		// The standby's own schedule of that name keeps less.
		NoError(t, errors.Join(b.Schedule(api.VolumeSelection{}, 3600, 3, 600), a.Schedule(api.VolumeSelection{}, 3600, 1, 0)))
		p.SwitchOver(p.B, p.A)
		time.Sleep(30 * time.Second)
		a.AwaitCover("v2", 3, 600)
	})
}
