package volumes

import (
	"errors"
	"fmt"
	"runtime/debug"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
)

// churn is a platform's daily routine. The idle hours are left out: a day is just long enough for its
// requests, and the delays of purges, collection and the expiry of tombstones are shortened to match.
type churn struct {
	nodes, days, keepDays, disks, machines int
	day                                    time.Duration
}

func (c churn) run(t *testing.T) (byDay []Footprint) {
	o := SiteOptions{Nodes: c.nodes, Configure: func(cfg *config.Config) {
		cfg.GC.Grace, cfg.GC.KeepTombstones = time.Second, time.Duration(c.keepDays)*c.day
	}}
	RunChurnSite(t, o, func(t *testing.T, s ChurnSite) {
		ctx, client := t.Context(), s.Client()
		s.Image()
		s.Each(c.disks, func(i int) error { return s.Create(fmt.Sprint("disk", i)) })
		for day := range c.days {
			night := time.After(c.day)
			s.Each(c.machines, func(i int) error {
				vm := fmt.Sprint("vm", i)
				return errors.Join(s.Clone("image", vm), s.Write(vm, 1, 2), client.DeleteVolume(ctx, vm, PurgeAfter(time.Duration(c.keepDays)*c.day)))
			})
			s.Each(c.disks, func(i int) error {
				disk, backup, fill := fmt.Sprint("disk", i), fmt.Sprint("backup", i), byte(day+1)
				return errors.Join(s.Write(disk, 0, fill), s.Snapshot(disk), s.Clone(disk, backup), s.Verify(backup, 0, fill),
					s.Purge(backup), client.DeleteSnapshot(ctx, disk, "s"))
			})
			<-night
			f, kept := s.Measure(), int64(min(day+1, c.keepDays)*c.machines)
			t.Logf("day %d: %v", day+1, f)
			if f["pins"] != kept || f["volumes"] != kept+int64(c.disks)+1 {
				t.Errorf("want %d deleted clones", kept)
			}
			if most := int64((c.keepDays + 2) * (c.disks + c.machines)); f["tombstones"] > most {
				t.Errorf("want at most %d tombstones", most)
			}
			byDay = append(byDay, f)
		}
		if h, err := client.Health(ctx); err != nil || h.Verdict != api.SeverityOK {
			t.Errorf("%+v, %v", h, err)
		}
	})
	return byDay
}

// wantLevel compares the peaks of the second and the last third of the days.
func wantLevel(t *testing.T, byDay []Footprint, names ...string) {
	for _, name := range names {
		var peak [3]int64
		for day, f := range byDay {
			third := day * 3 / len(byDay)
			peak[third] = max(peak[third], f[name])
		}
		if peak[2] > peak[1]*11/10 {
			t.Errorf("no levelling off in %s: %d", name, peak)
		}
	}
}

func TestChurnLevelsOff(t *testing.T) {
	testtier.System.Only(t)
	for _, nodes := range []int{1, 3} {
		wantLevel(t, churn{nodes: nodes, days: 4, keepDays: 1, disks: 2, machines: 3, day: time.Minute}.run(t), "catalogue bytes")
	}
}

func TestNinetyDaysOfChurn(t *testing.T) {
	testtier.Soak.Only(t)
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // saves a quarter of the time
	byDay := churn{nodes: 1, days: testtier.Soak.Pick(30, 90), keepDays: 7, disks: 600, machines: 200, day: 2 * time.Minute}.run(t)
	wantLevel(t, byDay, "memory", "catalogue bytes", "objects", "bucket bytes", "tombstones")
}

func TestDeletedVolumeGivesUpItsPinAndSeries(t *testing.T) {
	RunChurnSite(t, SiteOptions{}, func(t *testing.T, s ChurnSite) {
		ctx, client := t.Context(), s.Client()
		NoError(t, ErrorOf(client.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, Cache: api.CachePinned})))
		v, err := s.Engine("v")
		NoError(t, err)
		want := func(live bool) {
			NoError(t, RetrySimulated(func() error {
				families, err := s.Nodes[0].Gateway().Parts.Registry.Gather()
				series := false
				for _, f := range families {
					series = series || f.GetName() == "isergate_volume_operations_total"
				}
				if pinned := v.CacheStatus().Pinned; pinned != live || series != live {
					return fmt.Errorf("live: %t, pinned: %t, series: %t", live, pinned, series)
				}
				return err
			}))
		}
		NoError(t, client.DeleteVolume(ctx, "v", PurgeAfter(time.Hour)))
		want(false)
		NoError(t, ErrorOf(client.UndeleteVolume(ctx, "v", api.UndeleteVolume{})))
		want(true)
	})
}

func TestDeletedVolumesBeyondTheLimit(t *testing.T) {
	testtier.Long.Only(t)
	roomy := func(c *config.Config) { c.Cache.Journal = 512 << 20 } // a member begins all its epochs at once
	RunChurnSite(t, SiteOptions{Level: 4, Configure: roomy}, func(t *testing.T, s ChurnSite) {
		ctx, client := t.Context(), s.Client()
		cycle := func(i int) error {
			name := fmt.Sprint("v", i)
			return errors.Join(s.Create(name), client.DeleteVolume(ctx, name, PurgeAfter(time.Hour)))
		}
		wantWarning := func(want bool) {
			if p := ProblemOf(t, s.Nodes[0].Gateway(), api.ProblemLimitNear); (p != nil) != want {
				t.Fatalf("%+v", p)
			}
		}
		s.Image()
		NoError(t, client.DeleteVolume(ctx, "image", PurgeAfter(time.Hour)))
		s.Each(catalog.MaxVolumes-1, cycle)
		WantCode(t, s.Create("more"), api.CodeConflict, "upgrade finalize")
		wantWarning(true)
		NoError(t, ErrorOf(client.FinalizeUpgrade(ctx)))
		wantWarning(false)
		s.Each(10, cycle)

		NoError(t, client.Drain(ctx))
		time.Sleep(5 * time.Minute)
		running := s.Memory()
		NoError(t, s.Stop())
		each := (running - s.Memory()) / catalog.MaxVolumes
		if t.Logf("a deleted volume takes %d bytes", each); each > 48<<10 {
			t.Fail()
		}

		NoError(t, errors.Join(s.Start(), client.InitCluster(ctx)))
		time.Sleep(5 * time.Second) // it restarts as a member
		NoError(t, RetrySimulated(func() error { return ErrorOf(client.UndeleteVolume(ctx, "image", api.UndeleteVolume{})) }))
		NoError(t, errors.Join(s.Verify("image", 0, 1), cycle(0)))
	})
}
