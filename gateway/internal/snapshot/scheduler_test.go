package snapshot

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

func TestScheduler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := &owner{all: []api.Snapshot{{Name: "h-manual"}, {Name: "other", Schedule: "d"}}}, new(owner)
		hourly := catalog.Schedule{Name: "h", Volumes: make([]uuid.UUID, 2), Every: time.Hour, Offset: 15 * time.Minute, Keep: 2}
		events := make(chan string, 10)
		start := func() (*Scheduler, context.CancelFunc) {
			s := &Scheduler{
				Assigned: func() ([]catalog.Schedule, <-chan struct{}) { return []catalog.Schedule{hourly}, nil },
				Connect:  func([]uuid.UUID) (Group, func(), error) { return Group{{"a", a}, {"b", b}}, func() {}, nil },
				Event:    func(_, kind string, _ uuid.UUID, _ string) { events <- kind },
			}
			ctx, stop := context.WithCancel(t.Context())
			go s.Run(ctx)
			synctest.Wait()
			return s, stop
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
	})
}
