package jobs

import "time"

// Name identifies a kind of job in the API, the metrics and the IDs of problems.
type Name string

// Kind is what all jobs of one name share.
type Kind struct {
	// Purpose completes the sentence "The job ...".
	Purpose string
	// Problem is the start of the ID of the problem that reports a lasting failure, if that is not
	// job_failing. The job's owner then opens it, from Job.Changed or Task.Status. If it is the
	// whole ID, the problem stays open while the job is undecided.
	Problem string
	// Grace is how long a job may fail before that is lasting. Zero means DefaultGrace.
	Grace time.Duration
	// Long exempts the job from RunLimit, because its time grows with the amount of data.
	Long bool
	// Local means that the job only writes this node's own files, so no outage excuses a failure.
	Local bool
}

// Grace periods.
const (
	DefaultGrace = time.Minute
	NoGrace      = time.Duration(-1) // the first failure is lasting
)

// Kinds lists every job. TestEveryJobReportsItsFailure in package gateway needs a case for each.
var Kinds = map[Name]Kind{
	// The node and its buckets.
	"tombstone-expiry": {Purpose: "deletes the tombstones that purges have left in the buckets", Long: true},

	// The engine's work on a volume.

	// The gateway's work on volumes and snapshots.

	// Mirrors and standby sites.
}
