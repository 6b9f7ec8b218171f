package recovery

import (
	"context"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/rules"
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

// Run checks this node's volumes when they are due, one at a time, until ctx ends.
func (a *Service) Run(ctx context.Context) {
	scrub := a.opt.Config.Scrub
	if scrub.Disabled || scrub.NoReads {
		return
	}
	for backoff.Sleep(ctx, min(lookEvery, scrub.RecoveryInterval)) == nil {
		for _, v := range a.opt.Volumes.All() {
			state, entry := a.opt.Catalog.State(), v.Entry()
			if rules.Require(&state, rules.RecoveryRecords) != nil {
				break // without a record, a check would always be due
			}
			isDue := func(c api.RecoveryCheck) bool { return due(c, entry.Created, time.Now(), scrub.RecoveryInterval) }
			if !v.Copy.Assigned() || !slices.ContainsFunc(a.opt.Ledger.Recovery(&state, entry), isDue) {
				continue
			}
			checks, err := a.check(ctx, v, maxRequests, automaticRecordAge)
			if err != nil && checks != nil && ctx.Err() == nil {
				a.opt.Logger.Warn("cannot record a recovery check; it will be repeated", "volume", entry.Name, "err", err)
			}
			var requests int64
			for _, c := range checks {
				requests += c.Requests + 2*int64(c.Sampled) // the site may fetch its own frame and frame table
			}
			if backoff.Sleep(ctx, time.Duration(requests)*pausePerRequest) != nil {
				return
			}
		}
	}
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
