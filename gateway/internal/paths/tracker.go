package paths

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

// pair is an initiator at a target.
type pair struct{ initiator, target string }

// Tracker times the absence of hosts from one node, and changes of their stated transports. It learns
// of a change at the next Observe, so no time is overstated. The zero value is ready, and Observe may be
// called concurrently.
type Tracker struct {
	mu      sync.Mutex // guards what follows
	serving time.Time  // zero while the node does not serve
	present map[pair]api.Login
	granted map[pair]bool
	absent  map[pair]time.Time // kept for ConnectGrace
	stated  map[pair]statement // of the present hosts
}

// statement is a host's stated transport. since is zero unless it has changed under the sessions.
type statement struct {
	transport string
	since     time.Time
}

// timeStatements limits the TransportSeconds of each login to the age of its host's stated transport.
func (t *Tracker) timeStatements(now time.Time, present map[pair]api.Login, transport func(pair) string) {
	stated := make(map[pair]statement, len(present))
	for p, login := range present {
		s, known := t.stated[p]
		if known && s.transport != transport(p) {
			s.since = now
		}
		if !s.since.IsZero() {
			login.TransportSeconds = min(login.TransportSeconds, now.Sub(s.since).Seconds())
		}
		stated[p], present[p] = statement{transport(p), s.since}, login
	}
	t.stated = stated
}

// Observe returns the node's logins, given its sessions and whether it accepts logins.
func (t *Tracker) Observe(now time.Time, serving bool, sessions []api.Session, state *catalog.State) *api.Logins {
	present, granted := summarize(now, sessions), grants(state)
	stated := statedTransports(state)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timeStatements(now, present, stated)
	out := &api.Logins{Hosts: slices.Collect(maps.Values(present))}
	if serving {
		t.serving = cmp.Or(t.serving, now)
		out.ServingSeconds = now.Sub(t.serving).Seconds()
	} else {
		t.serving = time.Time{}
	}
	if t.absent == nil {
		t.absent = map[pair]time.Time{}
	}
	for p := range t.present {
		t.absent[p] = now
	}
	for p := range granted {
		if t.granted != nil && !t.granted[p] { // after a start, ServingSeconds gives hosts their time
			t.absent[p] = now
		}
	}
	t.present, t.granted = present, granted
	for p, since := range t.absent {
		if _, back := present[p]; back || now.Sub(since) >= ConnectGrace {
			delete(t.absent, p)
			continue
		}
		out.Hosts = append(out.Hosts, api.Login{Initiator: p.initiator, Target: p.target, Absent: true, Seconds: now.Sub(since).Seconds()})
	}
	slices.SortFunc(out.Hosts, func(a, b api.Login) int {
		return cmp.Or(cmp.Compare(a.Initiator, b.Initiator), cmp.Compare(a.Target, b.Target))
	})
	return out
}

// FromSessions returns the logins of a node of which only the sessions and the start are known.
func FromSessions(now, started time.Time, sessions []api.Session) *api.Logins {
	return &api.Logins{ServingSeconds: now.Sub(started).Seconds(), Hosts: slices.Collect(maps.Values(summarize(now, sessions)))}
}

// LackTransports reports whether logins come from a release that leaves out their transports.
func LackTransports(logins *api.Logins) bool {
	return slices.ContainsFunc(logins.Hosts, func(l api.Login) bool { return !l.Absent && l.Transport == "" })
}

// AddTransports completes such logins from the node's sessions.
func AddTransports(logins *api.Logins, now time.Time, sessions []api.Session) {
	found := summarize(now, sessions)
	for i := range logins.Hosts {
		if l := &logins.Hosts[i]; !l.Absent {
			from := found[pair{l.Initiator, l.Target}]
			l.Transport, l.TransportSeconds = from.Transport, from.TransportSeconds
		}
	}
}

// FromGathered returns the logins of each node that has answered, by node ID. They do not say how
// long a host has been absent.
func FromGathered(nodes []api.ClusterNode, all api.Gathered[api.Session]) map[string]*api.Logins {
	sessions := map[string][]api.Session{}
	for _, s := range all.Items {
		sessions[s.Node] = append(sessions[s.Node], s)
	}
	now, logins := time.Now(), map[string]*api.Logins{}
	for _, n := range nodes {
		logins[n.ID] = FromSessions(now, now, sessions[n.ID])
	}
	for _, n := range all.Unreachable {
		delete(logins, n.Node)
	}
	return logins
}

// summarize leaves out discovery, and the sessions whose host has disconnected or does not answer.
func summarize(now time.Time, sessions []api.Session) map[pair]api.Login {
	type use struct {
		pair
		transport string
	}
	logins, ages := map[pair]api.Login{}, map[use]float64{}
	for _, s := range sessions {
		if s.Discovery || len(s.Connections) == 0 || s.Unresponsive {
			continue
		}
		p := pair{s.Initiator, s.Target}
		l, known := logins[p]
		if !known {
			l = api.Login{Initiator: s.Initiator, Target: s.Target, Unused: true}
		}
		l.Unused = l.Unused && s.Commands == 0
		age, u := now.Sub(s.Started).Seconds(), use{p, s.Transport}
		l.Seconds, ages[u] = max(l.Seconds, age), max(ages[u], age)
		l.Transport, l.TransportSeconds = joinTransports(l.Transport, s.Transport), l.Seconds
		logins[p] = l
	}
	for u, age := range ages {
		l := logins[u.pair]
		l.TransportSeconds = min(l.TransportSeconds, age)
		logins[u.pair] = l
	}
	return logins
}

// grants returns the initiators that have been given the disks of a target, by an attachment or an
// ACL entry.
func grants(state *catalog.State) map[pair]bool {
	granted := map[pair]bool{}
	for i := range state.Targets {
		if t := &state.Targets[i]; len(t.LUNs) > 0 {
			for _, acl := range t.ACLs {
				granted[pair{acl.Initiator, t.Name}] = true
			}
		}
	}
	return granted
}
