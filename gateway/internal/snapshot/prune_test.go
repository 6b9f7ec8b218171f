package snapshot

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/internal/jobs"
)

// site is the volumes of a schedule, and a wall clock that can be set.
type site struct {
	t      *testing.T
	owners []*owner
	skew   atomic.Int64
	stale  atomic.Bool // the schedule has been replaced
}

func newSite(t *testing.T, now string, volumes int) *site {
	s := &site{t: t}
	for range volumes {
		s.owners = append(s.owners, new(owner))
	}
	s.set(now)
	return s
}

func (s *site) now() time.Time { return time.Now().Add(time.Duration(s.skew.Load())) }

func (s *site) until(utc string) time.Duration {
	at, err := time.Parse("2006-01-02 15:04", utc)
	if err != nil {
		s.t.Fatal(err)
	}
	return at.Sub(s.now())
}

func (s *site) set(utc string) { s.skew.Add(int64(s.until(utc))) }

func (s *site) sleep(utc string) {
	time.Sleep(s.until(utc))
	synctest.Wait()
}

// start runs the schedule on a new node.
func (s *site) start(x catalog.Schedule) (stop func()) {
	x.Volumes = make([]uuid.UUID, len(s.owners))
	var g Group
	for _, o := range s.owners {
		g = append(g, Member{Owner: o})
	}
	scheduler := &Scheduler{
		Assigned: func() []catalog.Schedule { return []catalog.Schedule{x} },
		Group:    func([]uuid.UUID) Group { return g },
		Event:    func(string, string, uuid.UUID, string) {},
		Now:      s.now,
		Confirm: func(catalog.Schedule) error {
			if s.stale.Load() {
				return errors.New("replaced")
			}
			return nil
		},
	}
	term := new(jobs.Scheduler).Begin(s.t.Context(), jobs.Subject{})
	scheduler.Schedule(term)
	synctest.Wait()
	return term.End
}

// add gives a volume a snapshot of schedule s.
func (o *owner) add(at time.Time) {
	name := nameAt(catalog.Schedule{Name: "s"}, at)
	o.edit(func() { o.all = append(o.all, api.Snapshot{Name: name, UUID: name, Schedule: "s"}) })
}

// want compares a volume's snapshots, those of schedule s as MMDDThhmm in UTC.
func (s *site) want(volume int, want string) {
	s.t.Helper()
	all, _ := s.owners[volume].Snapshots(s.t.Context(), "")
	var got []string
	for _, x := range all {
		if x.Schedule == "s" {
			x.Name = x.Name[6:15]
		}
		got = append(got, x.Name)
	}
	if got := strings.Join(got, " "); got != want {
		s.t.Errorf("at %s volume %d has %s, want %s", s.now().UTC(), volume, got, want)
	}
}

// nightly is at 02:30 in Berlin: 01:30 UTC in winter, and 00:30 in summer.
var nightly = catalog.Schedule{Name: "s", Every: 24 * time.Hour, Offset: 150 * time.Minute, Zone: "Europe/Berlin", Tiers: catalog.Tiers{Daily: 3, Monthly: 2}}

func TestSkippedHourAndDowntime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, "2026-03-27 12:00", 2)
		s.owners[0].all = []api.Snapshot{{Name: "s-20200101T000000Z", UUID: "m"}} // manual
		stop := s.start(nightly)
		s.sleep("2026-03-30 12:00")
		s.want(1, "0327T1200 0328T0130 0329T0100 0330T0030")
		stop()
		s.set("2026-04-20 08:00")
		defer s.start(nightly)()
		s.want(0, "s-20200101T000000Z 0327T1200 0329T0100 0330T0030 0420T0800")
	})
}

func TestFailoverInRepeatedHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hourly := nightly
		hourly.Every, hourly.Tiers = time.Hour, catalog.Tiers{Hourly: 3, Daily: 1}
		for _, c := range []struct {
			x            catalog.Schedule
			first, later string
		}{
			{nightly, "1024T2300 1025T0030", "1024T2300 1025T0030"},
			{hourly, "1025T0030 1025T0130 1025T0230", "1025T0030 1025T0330 1025T0430 1025T0530"},
		} {
			s := newSite(t, "2026-10-24 23:00", 1)
			former := s.start(c.x)
			s.sleep("2026-10-25 01:10") // 02:10 for the second time
			next := s.start(c.x)
			s.sleep("2026-10-25 01:20")
			former()
			s.sleep("2026-10-25 03:00")
			s.want(0, c.first)
			s.sleep("2026-10-25 06:00")
			s.want(0, c.later)
			next()
		}
	})
}

func TestClockSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, "2026-06-01 00:30", 1)
		defer s.start(nightly)()
		s.sleep("2026-06-05 00:50")
		s.set("2026-06-05 00:10") // back across the scheduled time
		s.sleep("2026-06-05 12:00")
		s.want(0, "0601T0030 0603T0030 0604T0030 0605T0030")
		s.set("2036-12-24 12:00")
		s.sleep("2036-12-24 13:00")
		s.want(0, "0601T0030 0604T0030 0605T0030 1224T1200")
		s.set("2026-06-05 13:00")
		s.sleep("2026-06-07 12:00")
		s.want(0, "0601T0030 0605T0030 1224T1200 0606T0030 0607T0030")
	})
}

// A crash between the snapshots of a group leaves one, which is the first of its month on that volume.
func TestLeftoverDoesNotDisplaceAGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, "2026-06-01 00:30", 2)
		s.owners[0].add(s.now())
		s.set("2026-06-01 00:31")
		defer s.start(nightly)()
		s.sleep("2026-06-05 12:00")
		s.want(0, "0601T0030 0601T0031 0603T0030 0604T0030 0605T0030")
		s.want(1, "0601T0031 0603T0030 0604T0030 0605T0030")
	})
}

func TestAddedVolumeKeepsTheOthersHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, "2026-06-01 00:30", 1)
		stop := s.start(nightly)
		s.sleep("2026-06-03 12:00")
		stop()
		s.owners = append(s.owners, new(owner))
		defer s.start(nightly)()
		s.sleep("2026-06-07 12:00")
		s.want(0, "0601T0030 0603T1200 0605T0030 0606T0030 0607T0030")
		s.want(1, "0603T1200 0605T0030 0606T0030 0607T0030")
	})
}

func TestDoubtfulScheduleDeletesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, "2026-06-05 12:00", 1)
		s.owners[0].add(s.now().Add(-time.Hour))
		s.owners[0].add(s.now())
		for _, zone := range []string{"Mars/Olympus", "UTC"} {
			s.stale.Store(zone == "UTC")
			stop := s.start(catalog.Schedule{Name: "s", Every: time.Hour, Keep: 1, Zone: zone})
			time.Sleep(10 * time.Minute)
			stop()
			s.want(0, "0605T1100 0605T1200")
		}
	})
}

// A full volume costs two lists a period. A crash in a long deletion loses nothing that is to be kept.
func TestWorkWithMostSnapshots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, "2026-06-05 12:00", 1)
		o, x := s.owners[0], catalog.Schedule{Name: "s", Every: time.Hour, Zone: "Europe/Berlin", Tiers: catalog.Tiers{Hourly: catalog.MaxScheduledLevel4 - 1}}
		for age := x.Tiers.Hourly - 1; age >= 0; age-- {
			o.add(s.now().Add(-time.Duration(age) * time.Hour))
		}
		stop := s.start(x)
		s.sleep("2026-06-05 15:30")
		stop()
		if o.lists != 1+3*2 || len(o.all) != x.Tiers.Hourly {
			t.Errorf("%d lists in three periods, %d snapshots", o.lists, len(o.all))
		}
		x.Tiers.Hourly -= 200
		want := slices.Clone(o.all[200:])
		s.start(x)()
		if left := len(o.all) - len(want); left != 200-pruneBatch {
			t.Errorf("%d are left after one batch", left)
		}
		defer s.start(x)()
		s.sleep("2026-06-05 15:31")
		if all, _ := o.Snapshots(t.Context(), ""); !slices.EqualFunc(all, want, func(a, b api.Snapshot) bool { return a.UUID == b.UUID }) {
			t.Errorf("%d snapshots are left, want the last %d", len(all), len(want))
		}
	})
}

func TestSchedulesTakeTogetherAndPruneApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sites []*site
		for i := range 150 {
			s := newSite(t, "2026-06-05 11:59", 1)
			defer s.start(catalog.Schedule{Name: fmt.Sprint("vm-", i), Every: time.Hour, Keep: 1})()
			sites = append(sites, s)
		}
		left := len(sites)
		for minute := range 16 {
			time.Sleep(time.Minute)
			synctest.Wait()
			unpruned := 0
			for _, s := range sites {
				all, _ := s.owners[0].Snapshots(t.Context(), "")
				if unpruned += len(all) - 1; !strings.HasSuffix(all[len(all)-1].Name, "T120000Z") {
					t.Fatalf("the snapshot is late: %v", all)
				}
			}
			if left-unpruned > 20 {
				t.Errorf("%d of %d schedules pruned in minute %d", left-unpruned, len(sites), minute)
			}
			left = unpruned
		}
		if left != 0 {
			t.Errorf("%d schedules have not pruned", left)
		}
	})
}
