package cache

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
)

// failOver continues on a node whose clock is behind by step.
func (r *historyRig) failOver(step time.Duration) {
	next := r.w.crash(rand.New(rand.NewPCG(1, 1)))
	_ = r.e.Close(r.t.Context())
	next.clock = r.now
	r.skew.Add(int64(-step))
	r.familyRig = newFamilySite(r.t, next)
	r.v = r.open(1)
}

// The clock shows a time between the last write and the step, and again after later writes.
func TestRepeatedTimeSelectsItsFirstOccurrence(t *testing.T) {
	testtier.SlowUnderRace(t)
	for _, c := range []struct{ sinceAnchor, idle, step time.Duration }{
		{time.Minute, 2 * time.Second, 3 * time.Second}, // both writes are dirty at once
		{time.Minute, 20 * time.Second, 30 * time.Second},
		{20 * time.Minute, 3 * time.Minute, 5 * time.Minute},
		{59 * time.Minute, 50 * time.Second, 2 * time.Minute},
		{59*time.Minute + 50*time.Second, 5 * time.Second, 10 * time.Second}, // an anchor follows the step
		{10 * time.Minute, 10 * time.Minute, 2 * time.Hour},
	} {
		for _, failover := range []bool{true, false} {
			t.Run(fmt.Sprint(c.step, " failover ", failover), func(t *testing.T) {
				withHistory(t, 24*time.Hour, func(t *testing.T, r *historyRig) {
					time.Sleep(c.sinceAnchor)
					before := r.now().Add(-time.Second / 2)
					r.write(r.v, "b___")
					succeed(t, r.v.Wait(t.Context(), Local))
					time.Sleep(c.idle)
					at := r.now().Add(-time.Second / 2)
					if failover {
						r.failOver(c.step)
					} else {
						r.skew.Store(int64(-c.step))
					}
					r.write(r.v, "c___")
					time.Sleep(c.step + c.idle + 2*time.Minute)
					r.wantPast(r.now(), "caaa")
					later := r.change("d___", time.Minute)
					for range 2 { // before and after the next anchor
						r.wantPast(before, "aaaa")
						r.wantPast(at, "baaa")
						r.wantPast(later, "daaa")
						r.change("e___", 3*time.Hour)
					}
				})
			})
		}
	}
}

func TestSmallStepHidesNoLaterState(t *testing.T) {
	withHistory(t, 24*time.Hour, func(t *testing.T, r *historyRig) {
		r.change("b___", 0)
		r.skew.Store(int64(-200 * time.Millisecond))
		r.change("c___", 0)
		time.Sleep(10 * time.Second)
		at := r.change("d___", time.Second)
		r.change("e___", time.Minute)
		r.wantPast(at, "daaa")
	})
}
