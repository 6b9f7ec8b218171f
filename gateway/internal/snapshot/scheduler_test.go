package snapshot

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/internal/jobs"
)

func TestScheduler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := &owner{all: []api.Snapshot{{Name: "h-manual"}, {Name: "other", Schedule: "d"}}}, new(owner)
		hourly := catalog.Schedule{Name: "h", Volumes: make([]uuid.UUID, 2), Every: time.Hour, Offset: 15 * time.Minute, Keep: 2}
		events := make(chan string, 10)
		start := func() (*Scheduler, context.CancelFunc) {
			s := &Scheduler{
				Assigned: func() []catalog.Schedule { return []catalog.Schedule{hourly} },
				Group:    func([]uuid.UUID) Group { return Group{{"a", a}, {"b", b}} },
				Event:    func(_, kind string, _ uuid.UUID, _ string) { events <- kind },
				Confirm:  func(catalog.Schedule) error { return nil },
				Now:      time.Now,
			}
			term := new(jobs.Scheduler).Begin(t.Context(), jobs.Subject{})
			s.Schedule(term)
			synctest.Wait()
			return s, term.End
		}
		_, stop := start()
		a.edit(func() { a.all[2].Mappings = []api.Mapping{{}} })
		time.Sleep(3 * time.Hour)
		a.want(t, "h-manual other 0000 0115 0215")

		stop()
		_, stop = start() // within the same period
		b.want(t, "0115 0215")
		stop()
		time.Sleep(5 * time.Hour)
		a.edit(func() { a.all[2].Mappings = nil })
		s, stop := start() // after missing five
		defer stop()
		a.want(t, "h-manual other 0215 0800")

		b.edit(func() { b.fails = api.StepTake })
		time.Sleep(4 * time.Hour)
		synctest.Wait()
		a.want(t, "h-manual other 0215 0800")
		if !s.Failing()["h"] || len(events) != 1 || <-events != "schedule_failing" {
			t.Fatal("the failure was not reported once")
		}
		b.edit(func() { b.fails = "" })
		time.Sleep(2 * time.Hour)
		b.want(t, "1215 1315")
		if s.Failing()["h"] || len(events) != 1 || <-events != "schedule_works" {
			t.Fatal("the recovery was not reported once")
		}

		stop()
		b.edit(func() { b.fails = api.StepTake })
		time.Sleep(time.Hour)
		next, stopNext := start()
		defer stopNext()
		if ids := next.Undecided(); len(s.Undecided()) > 0 || len(ids) != 1 || ids[0] != "schedule_failing:h" {
			t.Errorf("undecided: %q after a success, and %q before one", s.Undecided(), ids)
		}
	})
}

// A schedule that cannot take a snapshot still prunes, but keeps as many complete groups as it should.
func TestFailingSchedulePrunes(t *testing.T) {
	holding := func(limit int, names string) *owner {
		o := &owner{limit: limit}
		for name := range strings.FieldsSeq(names) {
			s := api.Snapshot{UUID: name, Name: name}
			if name != "manual" {
				s.Name, s.Schedule = "h-20000101T"+name+"00Z", "h"
			}
			o.all = append(o.all, s)
		}
		return o
	}
	stuck := holding(4, "0100 0200 0300 0400")
	stuck.stuck = "0100"
	for name, c := range map[string]struct {
		owners []*owner
		want   []string // after the first attempt and a retry
	}{
		"keep was lowered":   {[]*owner{holding(4, "manual 0100 0200 0300")}, []string{"manual 0300 0900"}},
		"nothing to expire":  {[]*owner{holding(3, "manual 0100 0200")}, []string{"manual 0100 0200"}},
		"a volume was added": {[]*owner{holding(3, "0100 0200 0300"), holding(0, "")}, []string{"0300 0900", "0900"}},
		"a deletion fails":   {[]*owner{stuck}, []string{"0100 0400 0900"}},
		"leftovers": {
			[]*owner{holding(0, "0100 0200 0300 0400 0500"), {all: holding(0, "0100 0200 0300").all, fails: api.StepTake}},
			[]string{"0200 0300 0400 0500", "0200 0300"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			var g Group
			for _, o := range c.owners {
				g = append(g, Member{Owner: o})
			}
			s := &Scheduler{Group: func([]uuid.UUID) Group { return g }, Confirm: func(catalog.Schedule) error { return nil }}
			x, now := catalog.Schedule{Name: "h", Every: time.Hour, Keep: 2}, time.Date(2000, 1, 1, 9, 0, 0, 0, time.UTC)
			if _, err := s.runOnce(t.Context(), x, now, false); err == nil {
				t.Error("the failure was not reported")
			}
			_, _ = s.runOnce(t.Context(), x, now, true)
			for i, o := range c.owners {
				o.want(t, c.want[i])
			}
		})
	}
}
