// Package meter counts requests and bytes by bucket and job. It does no I/O of its own. See DESIGN.md.
package meter

import "context"

// Job is the work for which a bucket is used. Its name appears in the API and in metrics.
type Job string

// The jobs.
const (
	Other      Job = "other"          // maps, records, probes, and all that names no job
	Read       Job = "read"           // hosts' cache misses and read-ahead
	Prefetch   Job = "prefetch"       // prefetches and pinning
	Warm       Job = "warm"           // storing working sets, and loading them on successors and new owners
	Upload     Job = "upload"         // hosts' writes, with their checkpoints and snapshots
	Collect    Job = "collect"        // surveys, deletions and compaction
	Thin       Job = "thin"           // thinning of objects that snapshots keep
	Defragment Job = "defragment"     // rewriting data in order of address
	Scrub      Job = "scrub"          // the daily scrub
	Verify     Job = "verify"         // verification on request
	Lock       Job = "lock"           // reading and extending object locks
	Recovery   Job = "recovery_check" // trial restores
	Mirror     Job = "mirror"         // copies, audits and deletions in a mirror
	Export     Job = "export"         // exports and diffs
	Standby    Job = "standby"        // publishing to a standby site, and following the active one
	SiteRecord Job = "site_record"    // the record from which a lost site is rebuilt
	Restore    Job = "restore"        // restores, rollbacks and new clones
	Flatten    Job = "flatten"        // copying what a clone inherits
	Listing    Job = "listing"        // measuring the buckets for the estimate
)

type (
	jobKey    struct{}
	onceKey   struct{}
	volumeKey struct{}
)

// WithJob returns a context whose requests count for job.
func WithJob(ctx context.Context, job Job) context.Context {
	return context.WithValue(ctx, jobKey{}, job)
}

// JobOf returns the job of a context, or Other.
func JobOf(ctx context.Context) Job {
	if job, found := ctx.Value(jobKey{}).(Job); found {
		return job
	}
	return Other
}

// WithDefaultJob is WithJob for a context that names no job yet.
func WithDefaultJob(ctx context.Context, job Job) context.Context {
	if JobOf(ctx) != Other {
		return ctx
	}
	return WithJob(ctx, job)
}

// WithOnce returns a context for one-time work, whose requests are not extrapolated.
func WithOnce(ctx context.Context) context.Context { return context.WithValue(ctx, onceKey{}, true) }

// Charge is what a context says about the counting of its requests.
type Charge struct {
	Job  Job
	Once bool
}

// ChargeOf returns the charge of a context, for work that continues in another.
func ChargeOf(ctx context.Context) Charge { return Charge{JobOf(ctx), ctx.Value(onceKey{}) != nil} }

// On returns a context whose requests count as c says.
func (c Charge) On(ctx context.Context) context.Context {
	if c.Once {
		ctx = WithOnce(ctx)
	}
	return WithJob(ctx, c.Job)
}

func isOnce(ctx context.Context, job Job) bool {
	return job == Verify || job == Export || job == Restore || job == Prefetch || ctx.Value(onceKey{}) != nil
}
