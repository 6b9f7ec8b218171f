// Package jobs runs a node's background work, retries it, and keeps its outcome. See DESIGN.md.
package jobs

import (
	"context"
	"errors"
	"time"
)

// Job is background work for one subject. Its functions never overlap, so they may share state.
//
// A job runs when it is raised, when its Period has passed, or when Next says so. After a failure it
// is retried, with delays that double from Retry to MaxRetry.
type Job struct {
	// Name is a key of Kinds. A job without one is not listed, so it must not fail in silence.
	Name Name
	// Run does the work. It returns nil only if nothing is left undone that this node should do.
	// Its context ends with the term.
	Run func(context.Context) error

	// Period is the pause after each run. The first run starts after First.
	Period, First time.Duration
	// Next, if set, returns when Run is due, and Period only describes the job. The scheduler asks
	// again at that time, after each run, and after Task.Wake. Zero means that there is no work,
	// which also ends a failure. Next does no I/O.
	Next func(now time.Time) time.Time
	// MinPause is the least time from the end of a run to the next one, however often it is raised.
	MinPause time.Duration

	// Retry defaults to a second. MaxRetry defaults to Period, up to five minutes, or else to a minute.
	Retry, MaxRetry time.Duration
	// Changed, if set, is called when a failure has become lasting, and with nil when that one is
	// over. The end of the term does not call it.
	Changed func(error)
}

// Subject is what a job works on. The zero value stands for the node.
type Subject struct {
	Volume   string // UUID
	Bucket   string // URL
	Mirror   string // name
	Schedule string // name
}

// Status is the state of a job in its current term. Times that do not apply are zero.
type Status struct {
	Name    Name
	Subject Subject
	Period  time.Duration

	Started   time.Time // of the run in progress
	Next      time.Time // when the scheduler looks at the job again
	Succeeded time.Time // the end of the last successful run

	// Err is the last error since the last success, and Since the time of the first.
	Err   error
	Since time.Time
	// Waiting means that Err is the symptom of a fault that is reported elsewhere.
	Waiting bool
	// Lasting means that the job has failed, without such a fault, for its kind's grace period.
	Lasting bool
}

// undecidedWithin bounds how long a job that has not run yet counts as undecided.
const undecidedWithin = 5 * time.Minute

// Undecided reports whether it is too early to tell if the job works: it has not succeeded in this
// term, and is trying or about to. A problem from before a restart or failover stays open meanwhile.
func (s Status) Undecided() bool {
	soon := !s.Next.IsZero() && time.Until(s.Next) <= undecidedWithin
	return s.Succeeded.IsZero() && !s.Lasting && (s.Err != nil || !s.Started.IsZero() || soon)
}

// ErrOverdue is the failure of a run that has taken longer than RunLimit, and is still going on.
var ErrOverdue = errors.New("the run has not finished after 30 minutes")

// ErrInconclusive is the result of a run that has not failed, but does not show that the job works.
// It is no success, and a lasting failure outlasts it. Return it unwrapped.
var ErrInconclusive = errors.New("the run was inconclusive")

// RunLimit is the time after which a run is overdue, unless its kind is Long.
const RunLimit = 30 * time.Minute

type waiting struct{ error }

func (w waiting) Unwrap() error { return w.error }

// Wait marks err as the symptom of a fault that has a problem of its own. The job is retried, but
// such failures never become lasting. Wait(nil) is nil.
func Wait(err error) error {
	if err == nil {
		return nil
	}
	return waiting{err}
}

type (
	wrappedError interface{ Unwrap() error }
	joinedError  interface{ Unwrap() []error }
)

// isWaiting reports whether err is marked by Wait. Of joined errors, each must be.
func isWaiting(err error) bool {
	switch e := err.(type) {
	case waiting:
		return true
	case wrappedError:
		return isWaiting(e.Unwrap())
	case joinedError:
		for _, part := range e.Unwrap() {
			if !isWaiting(part) {
				return false
			}
		}
		return true
	}
	return false
}
