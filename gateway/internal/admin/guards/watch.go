// Package guards records which safeguards tokens lift under a deletion delay, for the problem
// guard_lifted. See "The deletion delay" in gateway/DESIGN.md.
package guards

import (
	"context"
	"fmt"
	"slices"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/health"
	"github.com/isergate/isergate/gateway/internal/rules"
)

// Watcher acts on the node that has checked the token.
type Watcher struct {
	Node   *base.Node
	Ledger *health.Ledger
}

// WatchGuards records what a request would lift before it runs call, so neither a crash nor a
// dropped connection hides that. It withdraws the record if the request is refused and the guard
// still stands.
func (w Watcher) WatchGuards(ctx context.Context, route string, args []string, body any, call func() error) error {
	rule, watched := table[route]
	if !watched || rule.routine && isDriver(ctx) {
		return call()
	}
	lifts, err := w.predict(ctx, rule, args, body)
	if err != nil {
		return err
	}
	withdrawals := map[lift]func(context.Context) error{}
	withdraw := func(lifts []lift) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), base.DecideWithin)
		defer cancel()
		for _, l := range lifts {
			if undo := withdrawals[l]; undo != nil {
				_ = undo(ctx) // at worst, an attempt is announced
			}
		}
	}
	for _, l := range lifts {
		if withdrawals[l], err = w.record(ctx, l); err != nil {
			withdraw(lifts)
			return fmt.Errorf("nothing was changed, because the announcement that deletion_delay requires cannot be stored: %w", err)
		}
	}
	if err = call(); len(lifts) > 0 && isRefusal(ctx, err) {
		standing, _ := w.predict(ctx, rule, args, body) // a request with several parts may have applied some
		withdraw(standing)
	}
	return err
}

func isDriver(ctx context.Context) bool { return api.ScopeOf(ctx) != api.Scope{} }

// isRefusal is false for an error that leaves the outcome unknown.
func isRefusal(ctx context.Context, err error) bool {
	return err != nil && ctx.Err() == nil && slices.Contains([]api.Code{api.CodeInvalid, api.CodeNotFound, api.CodeConflict, api.CodeForbidden}, api.CodeOf(err))
}

// predict replaces a volume's name by its UUID, so that a rename cannot redirect the request.
func (w Watcher) predict(ctx context.Context, rule rule, args []string, body any) (_ []lift, err error) {
	if err := w.Node.Fleet.Ready(); err != nil {
		return nil, err
	}
	if err := w.Node.Volumes.Refresh(); err != nil {
		return nil, err
	}
	r := &request{node: w.Node, state: new(w.Node.Catalog.State()), args: args, body: body}
	if r.state.RequireLevel7("announcing risky changes by tokens") != nil {
		return nil, nil
	}
	if rule.ofVolume {
		if r.volume, err = rules.Find(r.state, args[0]); err != nil {
			return nil, err
		}
		args[0] = r.volume.ID.String()
	}
	rule.check(ctx, r)
	return r.lifts, r.err
}

func (w Watcher) record(ctx context.Context, l lift) (withdraw func(context.Context) error, _ error) {
	entry := health.Lift{Kind: l.kind, Token: api.PrincipalOf(ctx).Name, What: l.what, At: w.Node.Clock.Now().UTC()}
	if l.postponed {
		entry.Deadline = entry.At.Add(api.CallerOf(ctx).DeletionDelay)
	}
	ctx, cancel := context.WithTimeout(ctx, base.DecideWithin)
	defer cancel()
	return w.Ledger.RecordLift(ctx, entry)
}
