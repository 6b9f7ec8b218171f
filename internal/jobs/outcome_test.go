package jobs

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/objectstore/backoff"
)

const ordinary, long Name = "ordinary", "long"

func init() {
	Kinds[ordinary], Kinds[long] = Kind{}, Kind{Long: true}
}

// faulty is a job that fails on request, beside an outage that comes and goes.
type faulty struct {
	Task
	t             *testing.T
	s             *Scheduler
	fails, outage atomic.Bool
	opened, ended atomic.Int32
}

// newFaulty takes the outcome of the first run, which starts at once.
func newFaulty(t *testing.T, s *Scheduler, term *Term, fails bool) *faulty {
	f := &faulty{t: t, s: s}
	f.fails.Store(fails)
	s.Excuse = func(Name, Subject, error) bool { return f.outage.Load() }
	term.Add(&f.Task, Job{
		Name: ordinary, Period: 10 * time.Second,
		Run: func(context.Context) error {
			if f.fails.Load() {
				return errTest
			}
			return nil
		},
		Changed: func(err error) {
			if err != nil {
				f.opened.Add(1)
			} else {
				f.ended.Add(1)
			}
		},
	})
	return f
}

func (f *faulty) after(d time.Duration, fails, outage bool, opened, ended int32) Status {
	f.t.Helper()
	f.fails.Store(fails)
	f.outage.Store(outage)
	time.Sleep(d)
	synctest.Wait()
	status := f.Status()
	if f.opened.Load() != opened || f.ended.Load() != ended || status.Lasting != (opened > ended) || len(f.s.Failing()) != int(opened-ended) {
		f.t.Fatalf("opened %d and ended %d times, want %d and %d: %+v", f.opened.Load(), f.ended.Load(), opened, ended, status)
	}
	return status
}

func TestOnlyALastingFailureIsReported(t *testing.T) {
	withTerm(t, func(t *testing.T, s *Scheduler, term *Term) {
		f, began := newFaulty(t, s, term, false), time.Now()
		f.after(time.Second, false, false, 0, 0)
		if st := f.after(55*time.Second, true, false, 0, 0); st.Err != errTest || st.Waiting || !st.Succeeded.Equal(began) {
			t.Errorf("%+v", st)
		}
		f.after(11*time.Second, false, false, 0, 0)
		if st := f.after(81*time.Second, true, false, 1, 0); time.Since(st.Since) < 70*time.Second {
			t.Errorf("%+v", st)
		}
		if st := f.after(11*time.Second, false, false, 1, 1); st.Err != nil || !st.Since.IsZero() || time.Since(st.Succeeded) > 10*time.Second {
			t.Errorf("%+v", st)
		}
		f.after(time.Hour, true, false, 2, 1)
		if term.End(); len(s.Failing())+len(s.All()) > 0 || f.ended.Load() != 1 {
			t.Errorf("after the term: %+v", s.All())
		}
	})
}

func TestOutageNeitherOpensNorEndsAFailure(t *testing.T) {
	withTerm(t, func(t *testing.T, s *Scheduler, term *Term) {
		f := newFaulty(t, s, term, true)
		f.after(50*time.Second, true, false, 0, 0)
		if st := f.after(time.Hour, true, true, 0, 0); !st.Waiting || !st.Undecided() {
			t.Errorf("%+v", st)
		}
		f.after(55*time.Second, true, false, 0, 0) // the grace period starts again
		f.after(30*time.Second, true, false, 1, 0)
		f.after(time.Hour, true, true, 1, 0)
		if f.after(time.Minute, false, true, 1, 1).Undecided() {
			t.Error("a success decides nothing")
		}
	})
}

func TestInconclusiveRunProvesNothing(t *testing.T) {
	withTerm(t, func(t *testing.T, _ *Scheduler, term *Term) {
		var task Task
		term.Add(&task, Job{Name: ordinary, Next: func(now time.Time) time.Time { return now.Add(time.Hour) }})
		_, _ = task.Record(errTest), task.Record(ErrInconclusive)
		if st := task.Status(); st.Err != nil || !st.Succeeded.IsZero() {
			t.Errorf("after a brief failure: %+v", st)
		}
		_ = task.Record(errTest)
		time.Sleep(DefaultGrace)
		_, _ = task.Record(errTest), task.Record(ErrInconclusive)
		if st := task.Status(); st.Err != errTest || !st.Lasting {
			t.Errorf("after a lasting failure: %+v", st)
		}
	})
}

func TestWaitCoversOnlyItsOwnError(t *testing.T) {
	for err, want := range map[error]bool{
		errTest: false, Wait(errTest): true, fmt.Errorf("a: %w", Wait(errTest)): true,
		errors.Join(Wait(errTest), Wait(errTest)): true, errors.Join(Wait(errTest), errTest): false,
	} {
		if isWaiting(err) != want || !errors.Is(err, errTest) {
			t.Errorf("%q: want waiting %t", err, want)
		}
	}
}

func TestRunThatHangsIsOverdue(t *testing.T) {
	withTerm(t, func(t *testing.T, s *Scheduler, term *Term) {
		var outage atomic.Bool
		s.Excuse = func(Name, Subject, error) bool { return outage.Load() }
		for _, name := range []Name{ordinary, long} {
			term.Once(Job{Name: name, Run: func(ctx context.Context) error { return backoff.Sleep(ctx, 3*RunLimit) }})
		}
		outage.Store(true)
		if time.Sleep(RunLimit + time.Second); len(s.Failing()) > 0 {
			t.Errorf("during an outage: %+v", s.Failing())
		}
		outage.Store(false)
		if time.Sleep(RunLimit); len(s.Failing()) != 1 || s.Failing()[0].Name != ordinary || s.Failing()[0].Err != ErrOverdue {
			t.Errorf("after it: %+v", s.Failing())
		}
		if time.Sleep(RunLimit); len(s.Failing())+len(s.All()) > 0 {
			t.Errorf("after the runs: %+v", s.All())
		}
	})
}

func TestFailureEndsWithTheWork(t *testing.T) {
	withTerm(t, func(t *testing.T, s *Scheduler, term *Term) {
		var task Task
		var done atomic.Bool
		term.Add(&task, Job{Name: ordinary, Run: func(context.Context) error { return errTest }, Next: func(now time.Time) time.Time {
			if done.Load() {
				return time.Time{}
			}
			return now
		}})
		if time.Sleep(5 * time.Minute); len(s.Failing()) != 1 {
			t.Fatalf("%+v", s.All())
		}
		done.Store(true)
		task.Wake()
		if synctest.Wait(); task.Status() != (Status{Name: ordinary}) {
			t.Errorf("%+v", task.Status())
		}
	})
}

func TestRecordedFailureIsRetried(t *testing.T) {
	withTerm(t, func(t *testing.T, _ *Scheduler, term *Term) {
		var task Task
		term.Add(&task, Job{Name: ordinary, Run: func(context.Context) error { return nil }})
		if task.Record(errTest) != errTest || task.Status().Err != errTest {
			t.Errorf("%+v", task.Status())
		}
		if time.Sleep(2 * time.Second); task.Status().Err != nil || task.Status().Succeeded.IsZero() {
			t.Errorf("%+v", task.Status())
		}
	})
}

func TestJobIsUndecidedUntilItsOutcomeIsRecorded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var task Task
		var undecided atomic.Bool
		s := &Scheduler{Excuse: func(Name, Subject, error) bool {
			undecided.Store(task.Status().Undecided())
			return false
		}}
		term := s.Begin(t.Context(), Subject{})
		defer term.End()
		term.Add(&task, Job{Name: ordinary, Period: time.Hour, Run: func(context.Context) error { return errTest }})
		if synctest.Wait(); !undecided.Load() {
			t.Error("the job was decided between the end of its first run and the record of the failure")
		}
	})
}
