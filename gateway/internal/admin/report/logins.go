package report

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/frontend"
	"github.com/isergate/isergate/gateway/internal/paths"
	"github.com/isergate/isergate/internal/jobs"
)

// loginPoll is how soon the ledger learns of a new host, or of one that has fallen silent.
const loginPoll = 2 * time.Second

// loginKeeper keeps this node's hosts in the ledger, so that the others can name them if it fails.
type loginKeeper struct {
	self     string
	departed map[frontend.Login]frontend.Departure // not in the ledger yet
	absent   map[frontend.Login]time.Time          // since when a recorded host has had no session
}

// ScheduleLogins records the node's hosts during a term.
func (a *Service) ScheduleLogins(term *jobs.Term) {
	front := a.opt.Frontend
	k := loginKeeper{self: a.opt.Fleet.Self.String(), departed: map[frontend.Login]frontend.Departure{}}
	term.Add(&front.Departed, jobs.Job{Period: loginPoll, First: loginPoll, MinPause: loginPoll / 20, Run: func(ctx context.Context) error {
		front.TakeDepartures(k.departed)
		outdated, added := k.compare(a.opt.Ledger.Logins(), front.Sessions(), front.Accepting())
		ctx, cancel := context.WithTimeout(ctx, base.DecideWithin)
		defer cancel()
		if len(outdated)+len(added) == 0 || a.opt.Ledger.ChangeLogins(ctx, func(u paths.Use) bool { return outdated[u] }, added) == nil {
			clear(k.departed)
		}
		return nil // the next run repeats a change that has failed, and no_quorum reports the cause
	}})
}

// splitSessions returns the logins that work, and those with a session that does not answer.
func splitSessions(sessions []api.Session) (working, silent map[frontend.Login]bool) {
	working, silent = map[frontend.Login]bool{}, map[frontend.Login]bool{}
	for _, s := range sessions {
		switch l := (frontend.Login{Initiator: s.Initiator, Target: s.Target}); {
		case s.Discovery || len(s.Connections) == 0:
		case s.Unresponsive:
			silent[l] = true
		default:
			working[l] = true
		}
	}
	return working, silent
}

// compare returns the changes that the records of all nodes need.
func (k *loginKeeper) compare(recorded []paths.Use, sessions []api.Session, accepting bool) (outdated map[paths.Use]bool, added []paths.Use) {
	working, silent := splitSessions(sessions)
	unrecorded, absent := maps.Clone(working), map[frontend.Login]time.Time{}
	outdated = map[paths.Use]bool{}
	for _, u := range recorded {
		switch l := (frontend.Login{Initiator: u.Initiator, Target: u.Target}); {
		case working[l]:
			if u.Node == k.self && !u.Silent {
				delete(unrecorded, l)
			}
		case k.departed[l] == frontend.Left: // each node that still serves it records it again
			outdated[u] = true
		case u.Node != k.self || u.Silent:
		case silent[l] || k.departed[l] == frontend.Lost:
			u.Silent = true
			added = append(added, u)
		case k.absent[l].IsZero() || !accepting:
			absent[l] = time.Now()
		default:
			absent[l] = k.absent[l]
			if time.Since(absent[l]) >= paths.PathGrace { // it has had the time to return
				outdated[u] = true
			}
		}
	}
	k.absent = absent
	for l := range unrecorded {
		added = append(added, paths.Use{Node: k.self, Target: l.Target, Initiator: l.Initiator})
	}
	return outdated, added
}

// acknowledgeCutOff forgets that some hosts were logged in, until they are again.
func (a *Service) acknowledgeCutOff(ctx context.Context, hosts []string) error {
	state := a.opt.Catalog.State()
	return a.opt.Ledger.ChangeLogins(ctx, func(u paths.Use) bool {
		return slices.Contains(hosts, u.Initiator) || slices.Contains(hosts, state.HostName(u.Initiator))
	}, nil)
}
