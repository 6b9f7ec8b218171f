package jobs

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/objectstore/backoff"
)

var errTest = errors.New("it fails")

// paced is due every period, and takes so long to run.
type paced struct {
	period, takes time.Duration
	at            time.Time
	runs, running atomic.Int32
}

func (j *paced) job() Job {
	return Job{
		Next: func(now time.Time) time.Time {
			if j.running.Load() != 0 {
				panic("Next overlaps Run")
			}
			if j.at.IsZero() && j.period > 0 {
				j.at = now.Add(j.period)
			}
			return j.at
		},
		Run: func(ctx context.Context) error {
			if j.running.Add(1) != 1 {
				panic("two runs overlap")
			}
			defer j.running.Add(-1)
			j.runs.Add(1)
			if j.at = (time.Time{}); j.takes == 0 {
				// In a bubble, Go 1.26 runs a timer that is already due on the caller's thread, with
				// one race context for all threads. Two such timers at once crash the race detector.
				return nil
			}
			return backoff.Sleep(ctx, j.takes)
		},
	}
}

func ready() error { return nil }

func withTerm(t *testing.T, f func(*testing.T, *Scheduler, *Term)) {
	synctest.Test(t, func(t *testing.T) {
		s := &Scheduler{Logger: slog.New(slog.DiscardHandler)}
		term := s.Begin(t.Context(), Subject{})
		defer term.End()
		f(t, s, term)
	})
}

func TestJobsRunOnTimeBesideASlowOne(t *testing.T) {
	withTerm(t, func(t *testing.T, _ *Scheduler, term *Term) {
		term.Add(nil, (&paced{period: time.Second, takes: time.Hour}).job())
		all, ticks := make([]paced, 50), make([]atomic.Int32, 50)
		for i := range all {
			all[i].period = time.Duration(i+1) * time.Second
			term.Add(nil, all[i].job())
			term.Tick(all[i].period, func(context.Context) { ticks[i].Add(1) })
		}
		time.Sleep(100*time.Second + time.Millisecond)
		term.End()
		time.Sleep(time.Hour)
		for i := range all {
			if got := int(all[i].runs.Load()); got != 100/(i+1) || int(ticks[i].Load()) != got {
				t.Errorf("with a period of %d s: %d runs and %d ticks in 100 s", i+1, got, ticks[i].Load())
			}
		}
	})
}

func TestEndCancelsAndWaits(t *testing.T) {
	withTerm(t, func(t *testing.T, _ *Scheduler, term *Term) {
		job := &paced{period: time.Second, takes: time.Hour}
		var other Task
		term.Add(nil, job.job())
		child := term.For(Subject{Mirror: "m"})
		child.Add(&other, Job{})
		var finished, deferred atomic.Bool
		child.Defer(func() { deferred.Store(finished.Load()) })
		go other.Do(t.Context(), ready, func(ctx context.Context) error {
			<-ctx.Done()
			time.Sleep(time.Second)
			finished.Store(true)
			return nil
		})
		time.Sleep(time.Minute)
		began := time.Now()
		term.End()
		if job.running.Load() != 0 || !deferred.Load() || time.Since(began) != time.Second {
			t.Errorf("after %s: job running %d, request finished %v", time.Since(began), job.running.Load(), deferred.Load())
		}
		term.Once(Job{Run: func(context.Context) error { panic("a job runs after its term") }})
		time.Sleep(time.Second)
	})
}

func TestDoTakesThePlaceOfABusyJob(t *testing.T) {
	withTerm(t, func(t *testing.T, _ *Scheduler, term *Term) {
		var task Task
		job := &paced{period: time.Nanosecond, takes: 2500 * time.Millisecond}
		term.Add(&task, job.job())
		time.Sleep(time.Second)
		err := task.Do(t.Context(), ready, func(context.Context) error {
			time.Sleep(time.Minute)
			if job.runs.Load() != 1 || job.running.Load() != 0 {
				t.Errorf("%d runs, %d running", job.runs.Load(), job.running.Load())
			}
			return errTest
		})
		if time.Sleep(time.Second); err != errTest || job.runs.Load() != 2 {
			t.Errorf("%v, and %d runs afterwards", err, job.runs.Load())
		}
	})
}

func TestDoBetweenTerms(t *testing.T) {
	withTerm(t, func(t *testing.T, s *Scheduler, first *Term) {
		var task Task
		first.Add(&task, Job{})
		first.End()
		began := time.Now()
		stopsLater := func() error {
			if time.Since(began) > time.Minute {
				return errTest
			}
			return nil
		}
		if err := task.Do(t.Context(), stopsLater, nil); err != errTest {
			t.Errorf("without a term: %v", err)
		}
		done := make(chan error)
		go func() { done <- task.Do(t.Context(), ready, func(ctx context.Context) error { return ctx.Err() }) }()
		time.Sleep(1500 * time.Millisecond)
		second := s.Begin(t.Context(), Subject{})
		defer second.End()
		began = time.Now()
		second.Add(&task, Job{})
		if err := <-done; err != nil || time.Since(began) != 0 {
			t.Errorf("%v, %s after the next term began", err, time.Since(began))
		}
	})
}

func TestRaiseAndRetry(t *testing.T) {
	withTerm(t, func(t *testing.T, _ *Scheduler, term *Term) {
		var task Task
		var runs atomic.Int32
		var fail atomic.Bool
		task.Raise() // before the term
		term.Add(&task, Job{Run: func(context.Context) error {
			if runs.Add(1); fail.Load() {
				task.Raise()
				return errTest
			}
			time.Sleep(time.Second)
			return nil
		}})
		for range 5 { // during the first run
			time.Sleep(100 * time.Millisecond)
			task.Raise()
		}
		if time.Sleep(time.Hour); runs.Load() != 2 {
			t.Errorf("%d runs, want 2", runs.Load())
		}
		fail.Store(true)
		task.Raise()
		if time.Sleep(time.Hour); runs.Load() < 60 || runs.Load() > 135 {
			t.Errorf("%d failed runs in an hour, want one per 30 to 60 s", runs.Load())
		}
		synctest.Wait()
		before := runs.Load()
		task.Retry()
		if synctest.Wait(); runs.Load() != before+1 {
			t.Errorf("Retry made %d runs at once", runs.Load()-before)
		}
	})
}

func TestMinPauseGathersRaises(t *testing.T) {
	withTerm(t, func(t *testing.T, _ *Scheduler, term *Term) {
		var task Task
		var runs atomic.Int32
		term.Add(&task, Job{MinPause: time.Second, Run: func(context.Context) error { runs.Add(1); return nil }})
		for range 95 {
			task.Raise()
			time.Sleep(100 * time.Millisecond)
		}
		if time.Sleep(time.Minute); runs.Load() != 11 {
			t.Errorf("%d runs, want 11", runs.Load())
		}
	})
}

func TestNoRaiseIsLost(t *testing.T) {
	withTerm(t, func(t *testing.T, _ *Scheduler, term *Term) {
		var task Task
		var wanted, seen atomic.Int32
		term.Add(&task, Job{Run: func(context.Context) error { seen.Store(wanted.Load()); return nil }})
		for range 200 {
			for range 4 {
				go func() { wanted.Add(1); task.Raise() }()
			}
			go task.Do(t.Context(), ready, func(context.Context) error { return nil })
			if synctest.Wait(); seen.Load() != wanted.Load() {
				t.Fatalf("the job saw %d of %d", seen.Load(), wanted.Load())
			}
		}
	})
}

func TestEachKeepsATermPerKey(t *testing.T) {
	withTerm(t, func(t *testing.T, s *Scheduler, term *Term) {
		var wanted atomic.Pointer[[]string]
		var begun atomic.Int32
		Each(term, time.Second, func() []string { return *wanted.Load() }, func(url string) *Term {
			begun.Add(1)
			child := term.For(Subject{Bucket: url})
			child.Add(nil, Job{Name: ordinary, Period: time.Hour, Run: func(ctx context.Context) error { return backoff.Sleep(ctx, time.Minute) }})
			return child
		})
		for _, want := range [][]string{{"a", "b"}, {"b", "c"}, nil} {
			wanted.Store(&want)
			time.Sleep(1100 * time.Millisecond)
			var got []string
			for _, status := range s.All() {
				got = append(got, status.Subject.Bucket)
			}
			if !slices.Equal(got, want) {
				t.Errorf("jobs for %q, want %q", got, want)
			}
		}
		if term.End(); begun.Load() != 3 || len(term.children) > 0 {
			t.Errorf("%d terms were begun, and %d are kept", begun.Load(), len(term.children))
		}
	})
}
