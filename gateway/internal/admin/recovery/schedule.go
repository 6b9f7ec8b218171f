package recovery

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore/backoff"
)

const (
	// The budget of automatic checks: a limit for each volume and source, and a node's average rate.
	maxRequests     = 10_000
	pausePerRequest = time.Second

	lookEvery  = 10 * time.Minute // it makes no request
	firstAfter = 24 * time.Hour   // short-lived volumes cost nothing
	retryAfter = time.Hour
)

// Schedule adds the job that checks this node's volumes. A check costs requests, so a failure does
// not bring the next run forward.
func (a *Service) Schedule(term *jobs.Term) {
	if scrub := a.opt.Config.Scrub; !scrub.Disabled && !scrub.NoReads {
		every := min(lookEvery, scrub.RecoveryInterval)
		term.Add(nil, jobs.Job{Name: "recovery-check", Period: every, First: every, MinPause: every, Run: a.checkDue})
	}
}

// checkDue checks the volumes that are due, one at a time. What a check finds is a result, not an error.
func (a *Service) checkDue(ctx context.Context) error {
	for _, v := range a.opt.Volumes.All() {
		state, entry := a.opt.Catalog.State(), v.Entry()
		if rules.Require(&state, rules.RecoveryRecords) != nil {
			break // without a record, a check would always be due
		}
		isDue := func(c api.RecoveryCheck) bool {
			return due(c, entry.Created, time.Now(), a.opt.Config.Scrub.RecoveryInterval)
		}
		if !v.Copy.Assigned() || !slices.ContainsFunc(a.opt.Ledger.Recovery(&state, entry), isDue) {
			continue
		}
		checks, err := a.check(ctx, v, maxRequests, automaticRecordAge)
		unrecorded := err != nil && checks != nil && checkable(v) == nil
		var requests int64
		for _, c := range checks {
			requests += c.Requests + 2*int64(c.Sampled) // the site may fetch its own frame and frame table
		}
		if err := backoff.Sleep(ctx, time.Duration(requests)*pausePerRequest); err != nil {
			return err
		}
		if unrecorded { // further checks would be wasted too
			return fmt.Errorf("cannot record the check of volume %s: %w", entry.Name, err)
		}
	}
	return nil
}

// due reports whether a check is to be repeated. A time far ahead comes from a clock that was wrong.
func due(last api.RecoveryCheck, created, now time.Time, interval time.Duration) bool {
	since, wait := last.Checked, interval
	switch {
	case last.Result == api.RecoveryUnchecked:
		since, wait = created, firstAfter
	case last.Result == api.RecoveryEmpty:
		wait = firstAfter
	case last.Result != api.RecoveryProved && last.Requests < maxRequests:
		wait = retryAfter
	}
	return now.Sub(since).Abs() >= min(wait, interval)
}
