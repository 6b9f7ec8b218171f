package health

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/internal/jobs"
)

const (
	// tickInterval paces the work whose cost does not depend on the number of volumes.
	tickInterval = 500 * time.Millisecond
	// The pause between evaluations grows with the number of volumes, as their cost does.
	evaluateEvery, evaluatePerVolume = 2 * time.Second, 5 * time.Millisecond
	// forgetAfter ends a sighting that no evaluation has renewed.
	forgetAfter = 2 * time.Minute
	// commitTimeout bounds a change of the ledger in the background. It is retried.
	commitTimeout = 5 * time.Second
)

// Options of a Monitor.
type Options struct {
	Ledger  *Ledger
	Node    uuid.UUID
	Name    string
	Version string
	// Members returns whether each member holds a lease, and whether this node is part of a quorum.
	// It is nil on a standalone node.
	Members func() (alive map[uuid.UUID]bool, quorum bool)
	// Witness reports whether a member should leave the coordination to a server. It may be nil.
	Witness func(uuid.UUID) bool
	// Webhook returns the settings in force.
	Webhook func() config.Webhook
	// Settings returns the values of SiteSettings. It may be nil.
	Settings func() map[string]string
	Events   *events.Log
	Logger   *slog.Logger
}

// Monitor adds history to the problems that Evaluate finds, and announces them.
//
// One node of a cluster, the coordinator, evaluates periodically, records the open problems and
// notifies the webhook. The others evaluate only when asked, or while they have no quorum.
type Monitor struct {
	opt   Options
	names atomic.Pointer[map[string]string] // by node ID

	mu        sync.Mutex // guards what follows
	seen      map[string]sighting
	downSince map[uuid.UUID]time.Time

	certificates []api.Validity
	established  map[string]bool // replaced, never modified
}

// sighting is the time for which this process has found a problem in every evaluation.
type sighting struct{ first, last time.Time }

// New returns a monitor that does no background work before Schedule.
func New(o Options) *Monitor {
	if o.Members == nil {
		o.Members = func() (map[uuid.UUID]bool, bool) { return nil, true }
	}
	m := &Monitor{opt: o, downSince: map[uuid.UUID]time.Time{}}
	m.loadNames()
	return m
}

// Judge sets the problems and the verdict of in.Overview, and the health of its volumes, which must
// be in the order of in.Volumes.
func (m *Monitor) Judge(in Input) {
	reassess(in)
	in.established = m.noteEstablished(&in)
	in.pathHistory, in.lifted = m.pathHistory(), m.opt.Ledger.lifted()
	in.overBudget = m.IsOpen(string(api.ProblemOverBudget))
	in.WebhookError, in.Stored = m.webhookError(), m.opt.Ledger.Faults()
	o, problems := in.Overview, Evaluate(in)
	problems = append(problems, m.undecided(&in, problems)...)
	guardRestarts(in, problems)
	o.Silences = m.opt.Ledger.Silences(o.Time)
	ids := make(map[string]string, len(o.Volumes))
	for _, v := range o.Volumes {
		ids[v.Name] = v.UUID
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	seen := make(map[string]sighting, len(problems))
	for i := range problems {
		p := &problems[i]
		p.SilencedUntil = silencedUntil(o.Silences, p)
		s, known := m.seen[p.ID]
		if !known || o.Time.Sub(s.last) > forgetAfter {
			s.first = o.Time
		}
		seen[p.ID] = sighting{s.first, o.Time}
		if r := m.opened(p.ID); r != nil && p.Code != api.ProblemWritesLost {
			p.Since = r.Problem.Since // the same on every node, and after a restart
		} else if p.Since.IsZero() {
			p.Since = s.first
		}
		if dismissed := decode[[]string](m.opt.Ledger.shared.Record(dismissedPrefix + p.ID)); dismissed != nil && p.Action == api.ActionDismiss {
			// The bucket is chosen once for all volumes, and a policy for each.
			p.Dismissed = p.Code != api.ProblemWeakPolicy || !slices.ContainsFunc(p.Volumes, func(name string) bool {
				_, found := slices.BinarySearch(*dismissed, ids[name])
				return !found
			})
			if len(*dismissed) > 0 && !includes(*dismissed, p.Hosts) { // older releases dismiss for all hosts
				p.Dismissed = false
			}
		}
	}
	m.seen = seen
	for i := range o.Nodes {
		if n := &o.Nodes[i]; n.Condition == api.NodeDown && n.DownSince == nil {
			if s, ok := seen[string(api.ProblemNodeDown)+":"+n.ID]; ok {
				n.DownSince = &s.first
			}
		}
	}
	sortProblems(problems)
	o.Problems, o.Verdict = problems, Verdict(problems)
	mark(o)
}

// IsOpen reports whether a problem is recorded as open.
func (m *Monitor) IsOpen(id string) bool { return m.opened(id) != nil }

// Open returns the IDs of the problems that are recorded as open.
func (m *Monitor) Open() (ids []string) {
	for _, value := range m.opt.Ledger.shared.Records(openPrefix) {
		if r := decode[openRecord](value); r != nil && r.Closed == nil {
			ids = append(ids, r.Problem.ID)
		}
	}
	return ids
}

// opened returns the record of a problem that is open, or nil.
func (m *Monitor) opened(id string) *openRecord {
	text := m.opt.Ledger.shared.Record(openPrefix + id)
	if id == string(api.ProblemNoQuorum) {
		text = m.opt.Ledger.own.Record(ownPrefix + id)
	}
	if r := decode[openRecord](text); r != nil && r.Closed == nil {
		return r
	}
	return nil
}

// Schedule maintains the ledger during a term. overview must pass its result through Judge.
func (m *Monitor) Schedule(term *jobs.Term, overview func(context.Context) api.Overview) {
	ledger := m.opt.Ledger
	term.Add(&ledger.own.saver, jobs.Job{Name: "health-records", Run: ledger.Save})
	if ledger.shared != Store(ledger.own) {
		term.Tick(tickInterval, m.keepCommitted())
	}
	shared, own, due := m.announcer(ledger.shared, openPrefix), m.announcer(ledger.own, ownPrefix), time.Now().Add(evaluateEvery)
	term.Add(nil, jobs.Job{Next: func(time.Time) time.Time { return due }, Run: func(ctx context.Context) error {
		var o api.Overview
		_, quorum := m.opt.Members()
		coordinator := m.Coordinator()
		var records map[string]string
		if !quorum || coordinator {
			records = ledger.shared.Records("")
			o = overview(ctx)
		}
		cutOff := slices.DeleteFunc(slices.Clone(o.Problems), func(p api.Problem) bool { return p.Code != api.ProblemNoQuorum })
		own.step(ctx, time.Now(), cutOff)
		o.Time = cmp.Or(o.Time, time.Now().UTC())
		narrator{m, ledger.own, ownStoryPrefix}.step(ctx, &o, cutOff, m.IsOpen)
		if coordinator && len(cutOff) == 0 {
			shared.step(ctx, time.Now(), o.Problems)
			narrator{m, ledger.shared, storyPrefix}.step(ctx, &o, o.Problems, m.IsOpen)
			m.prune(ctx, records, &o)
		} else {
			clear(shared.changing)
		}
		due = time.Now().Add(evaluateEvery + time.Duration(len(o.Volumes))*evaluatePerVolume)
		return nil // a failed delivery is webhook_failing, and a failed commit no_quorum
	}})
}

// keepCommitted returns a tick that watches the members, and commits this node's name and records to
// the cluster.
func (m *Monitor) keepCommitted() func(context.Context) {
	var before map[uuid.UUID]bool
	return func(ctx context.Context) {
		m.loadNames()
		alive, quorum := m.opt.Members()
		if !quorum {
			return
		}
		m.watchNodes(before, alive)
		before = alive
		ctx, cancel := context.WithTimeout(ctx, commitTimeout)
		defer cancel()
		if err := m.opt.Ledger.commit(ctx); err == nil { // otherwise the next tick retries
			m.register(ctx)
		}
	}
}

// prune drops the records of deleted volumes, of removed nodes and of notices that have closed. Its
// candidates were read before the overview, so that it drops nothing newer.
func (m *Monitor) prune(ctx context.Context, stale map[string]string, o *api.Overview) {
	exists := map[string]bool{}
	for _, v := range o.Volumes {
		exists[lostPrefix+v.UUID] = true
	}
	for _, n := range o.Nodes {
		if !n.Reachable {
			return // its notices are missing
		}
		exists[nodePrefix+n.ID], exists[loginPrefix+n.ID] = true, true
	}
	for _, p := range o.Problems {
		exists[dismissedPrefix+p.ID] = true
	}
	maps.DeleteFunc(stale, func(key, value string) bool {
		switch kind, id, _ := strings.Cut(key, "/"); kind + "/" {
		case lostPrefix: // a restore lists its volume late
			loss := decode[api.LostWrites](value)
			return exists[key] || loss != nil && o.Time.Sub(loss.Last) < forgetAfter
		case dismissedPrefix:
			// A problem of hosts closes whenever they log in or out.
			return exists[key] || m.opened(id) != nil || id == string(api.ProblemSinglePath) || id == string(api.ProblemPathMissing)
		case silencePrefix:
			return inForce(decode[api.Silence](value), o.Time)
		case nodePrefix:
			return exists[key]
		case loginPrefix:
			node, _, _ := strings.Cut(id, "/")
			return exists[loginPrefix+node]
		}
		return true
	})
	if len(stale) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	_ = m.opt.Ledger.shared.UpdateRecords(ctx, func(records map[string]string) { // the next evaluation retries
		maps.DeleteFunc(records, func(key, value string) bool { return stale[key] == value })
	})
}
