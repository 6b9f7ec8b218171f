package cluster

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/isergate/isergate/cluster/meta"
)

// lead watches the leases, and has the leader's duties done while this node is the leader.
func (e *engine) lead() {
	w, leads, stop := make(steward), false, func() {}
	defer func() { stop() }()
	tick := time.NewTicker(e.m.opt.Heartbeat / 8)
	defer tick.Stop()
	for {
		select {
		case <-e.ctx.Done():
			return
		case <-tick.C:
			if !leads {
				s := e.m.State()
				w.see(time.Now(), s, e.disk.stored)
			}
		case leads = <-e.raft.LeaderCh(): // leadership that was lost and won again meanwhile is a new one too
			stop()
			stop = func() {}
			if leads {
				ctx, cancel := context.WithCancel(e.ctx)
				ended := make(chan struct{})
				stop = func() { cancel(); <-ended }
				go func() { defer close(ended); e.steward(ctx, w) }()
			}
		}
	}
}

// sight is what a member has seen of a node's lease, by its own clock.
type sight struct {
	revision uint64
	renewed  time.Time // when that was in the member's log, or when the member saw it
	healthy  time.Time // since when it was never late
	expired  time.Time // when the member first saw that the lease is expired; zero if it is not
	spared   time.Time // the lease does not expire before then
}

// steward is a member's view of the leases. Every member has one, so that a new leader knows for how long a node has been silent; what others saw does not count. A node counts its lease from before that was in any log, so
// everybody may count from when it was in his own.
type steward map[uuid.UUID]*sight

// grace is how long a leader waits for the end of a lease: by an eighth longer than the node itself counts, for clocks that go at different speeds.
func grace(lease time.Duration) time.Duration { return lease + lease/8 }

// see takes in a state, which was read before now. Stored tells when an entry was written to the member's log, or zero.
func (w steward) see(now time.Time, s *meta.State, stored func(index uint64) time.Time) {
	for _, l := range s.Leases {
		x := w[l.Node]
		if x == nil {
			x = &sight{healthy: now}
			if n := s.Node(l.Node); n != nil && n.State == meta.Joining {
				x.healthy = time.Time{} // it has never been late, so it only has to catch up
			}
			w[l.Node] = x
		}
		switch {
		case !l.Expired:
			x.expired = time.Time{}
		case x.expired.IsZero():
			x.expired = now
		}
		if l.Expired {
			x.healthy = now
		}
		if x.revision != l.Revision {
			x.revision, x.renewed = l.Revision, now
			if at := stored(l.Revision); !at.IsZero() {
				x.renewed = at
			}
		}
		if !l.Expired && now.Sub(x.renewed) > l.Length/2 {
			x.healthy = now
		}
	}
}

// begin begins a leadership with the first state that see took in. Nodes that live may not have renewed their leases while there was no leader: they get the time to.
func (w steward) begin(now time.Time, s *meta.State) {
	for _, l := range s.Leases {
		if x, soon := w[l.Node], now.Add(l.Length/8-grace(l.Length)); x.renewed.Before(soon) {
			x.renewed = soon
		}
	}
}

// spare postpones each expiry beyond an extension that this node has promised. On slow disks it also
// waits for a renewal that is on its way, or that the election of this leader has held up.
func (w steward) spare(elected time.Time, pace Pace, promised func(uuid.UUID) time.Time) {
	for node, x := range w {
		wait := pace.Commit(0)
		x.spared = slices.MaxFunc([]time.Time{promised(node), x.renewed.Add(wait), elected.Add(wait)}, time.Time.Compare)
	}
}

// spareSlow gives the nodes that have not failed more time to renew. They do not serve without a
// lease, but a short stall then moves no volumes.
func (w steward) spareSlow(failed []uuid.UUID, timeout time.Duration) {
	for node, x := range w {
		if until := x.renewed.Add(timeout); until.After(x.spared) && !slices.Contains(failed, node) {
			x.spared = until
		}
	}
}

// look returns what a leader is to do about the state that see took in last, which holds all that
// was decided before its term; nil if nothing is to be done. It examines the volumes only if asked.
func (w steward) look(now time.Time, s *meta.State, volumes bool, use *usage) *meta.Command {
	for _, l := range s.Leases {
		if x := w[l.Node]; !l.Expired && now.Sub(x.renewed) > grace(l.Length) && now.After(x.spared) {
			return &meta.Command{Expire: &meta.Expire{Node: l.Node, Revision: l.Revision}}
		}
	}
	if !volumes {
		return nil
	}
	var t meta.TakeOver
	var owned map[uuid.UUID]int
	for _, c := range s.Configurations {
		// Nobody but a person knows who has the newest data after a majority was lost.
		if c.Recovered || !s.Ownerless(c) {
			continue
		}
		if owned == nil {
			owned = s.Owned()
		}
		if next := use.heir(s, c, owned); next != uuid.Nil {
			owned[next]++
			t.Moves = append(t.Moves, meta.Move{Volume: c.Volume, Version: c.Version, Owner: next})
		}
	}
	if t.Moves != nil {
		return &meta.Command{TakeOver: &t}
	}
	return nil
}

// samePlaces reports whether two states have the same volumes, in the same places on the same nodes.
func samePlaces(a, b *meta.State) bool {
	return meta.Same(a.Volumes, b.Volumes) && meta.Same(a.Configurations, b.Configurations) && meta.Same(a.Nodes, b.Nodes) && meta.SameLeases(a, b)
}

// seen returns how a node is. It is steady, and lost, after these times.
func (w steward) seen(now time.Time, s *meta.State, node uuid.UUID, steady, lost time.Duration) fitness {
	l, x := s.Lease(node), w[node]
	if l == nil || x == nil {
		return fitness{}
	}
	if l.Expired {
		return fitness{lost: now.Sub(x.expired) >= lost && !s.Node(node).InMaintenance()}
	}
	const behind = 256 // entries
	return fitness{healthy: true, steady: now.Sub(x.healthy) >= steady && l.Applied+behind > l.Revision}
}

// steward does the leader's duties: leases that have run out expire, their volumes get new owners, nodes that joined get their place, what has had its time goes, and
// volumes are spread over the nodes.
func (e *engine) steward(ctx context.Context, w steward) {
	m := e.m
	var begun time.Time
	b := balance{moves: m.opt.Moves, lost: m.opt.LostAfter, usage: usage{rulings: rulings{verdicts: m.Verdicts(), slow: m.Slow()}}}
	var balanced time.Time
	judge := newJudge(time.Now(), b.verdicts)
	owned := new(meta.State) // the last state in which no volume needed a new owner
	next := time.NewTimer(0)
	defer next.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-next.C:
			next.Reset(m.opt.Heartbeat / 8)
		}
		s := m.State()
		if s.Term != e.raft.CurrentTerm() { // what earlier leaders have decided is not all here yet
			m.renewSoon() // a command of this term
			if _, err := m.Watch(ctx, s.Index); err == nil {
				next.Reset(0)
			}
			continue
		}
		now, steady := time.Now(), 10*m.opt.Heartbeat
		w.see(now, s, e.disk.stored)
		if begun.IsZero() {
			begun = now
			w.begin(now, s)
		}
		w.spare(begun, m.Pace(), m.extensions.promisedUntil) // after now was read: see extendLease
		silent, _ := m.Silent()
		w.spareSlow(slices.Concat(silent, m.withdrawn()), m.Pace().Lease(m.opt.slowNodeTimeout()))
		b.reports = m.recentReports()
		if c := w.look(now, s, !samePlaces(s, owned), &b.usage); c != nil {
			err := m.run(ctx, c)
			if c.Expire != nil {
				m.opt.Logger.Warn("a node's lease has expired", "of_node", c.Expire.Node, "err", err)
			} else {
				m.opt.Logger.Warn("assigning new volume owners", "volumes", len(c.TakeOver.Moves), "err", err)
			}
			if err == nil { // what follows from it is not to wait
				next.Reset(0)
			}
			continue
		}
		owned = s
		seen := func(node uuid.UUID) fitness {
			f := w.seen(now, s, node, steady, m.opt.LostAfter)
			_, f.slow = b.slow[node]
			_, f.faulty = b.verdicts[node]
			return f
		}
		servers := e.raft.GetConfiguration().Configuration().Servers
		if err := m.tidy(ctx, now, servers, seen); err != nil {
			m.opt.Logger.Debug("housekeeping", "err", err)
			continue
		}
		how, x := membership(servers, s, m.node, seen)
		if how != none {
			attempt, cancel := m.WithCommitTimeout(ctx, 4*m.opt.Heartbeat) // leases do not wait for it
			var err error
			if how != add && how != yield { // a node that has just failed still has its lease
				err = e.confirmAfter(attempt, s.Term, how, x)
			}
			if err == nil {
				err = await(attempt, func() raft.Future { return e.change(how, x) })
			}
			cancel()
			m.opt.Logger.Info("Raft membership change", "step", how.String(), "server", x.ID, "of_node", x.Address, "err", err)
		}
		if now.Sub(balanced) >= m.opt.Heartbeat { // it looks at all volumes
			balanced = now
			was := b.verdicts
			b.rulings = judge.rule(now, s, b.reports, seen)
			m.logVerdicts(was, b.verdicts)
			m.reporting.issued.Store(&dated[guidance]{guidance{Slow: b.slow, Verdicts: b.verdicts, Successors: b.successors(s)}, now})
			if c := b.look(now, s, seen); c != nil {
				err := m.run(ctx, c)
				m.opt.Logger.Info("moving volumes", "replicas", c.Update != nil, "err", err)
			}
		}
	}
}

func (e *engine) change(how change, x raft.Server) raft.Future {
	wait := e.m.commitPace().Commit(4 * e.m.opt.Heartbeat)
	switch how {
	case add:
		return e.raft.AddNonvoter(x.ID, x.Address, 0, wait)
	case promote:
		return e.raft.AddVoter(x.ID, x.Address, 0, wait)
	case demote:
		return e.raft.DemoteVoter(x.ID, 0, wait)
	case remove:
		return e.raft.RemoveServer(x.ID, 0, wait)
	}
	return e.transfer(x)
}

var errNothing = errors.New("nothing to do")

// tidy updates stale records. It marks joining nodes as up once they have caught up, and clears
// the server ID of removed nodes that have left Raft. It also ends expired maintenance, and deletes
// expired tokens and an old certificate authority that no node uses.
func (m *Member) tidy(ctx context.Context, now time.Time, servers []raft.Server, seen func(uuid.UUID) fitness) error {
	change := func(s *meta.State) error {
		todo := errNothing
		for _, was := range s.Nodes {
			n := *was
			switch {
			case n.State == meta.Joining && seen(n.ID).steady:
				n.State = meta.Up
			case n.State == meta.Gone && n.Server != uuid.Nil && !slices.ContainsFunc(servers, func(x raft.Server) bool { return string(x.ID) == n.Server.String() }):
				n.Server = uuid.Nil
			case n.InMaintenance() && m.opt.Date().After(n.MaintenanceUntil):
				n.MaintenanceUntil = time.Time{}
			default:
				continue
			}
			meta.Put(&s.Nodes, &n)
			todo = nil
		}
		for _, t := range slices.Clone(s.Tokens) {
			if m.opt.Date().After(t.Expires) {
				meta.Delete(&s.Tokens, t.ID)
				todo = nil
			}
		}
		if old := outdated(s); old != "" {
			meta.Delete(&s.Authorities, old)
			todo = nil
		}
		return todo
	}
	trial := *m.State()
	trial.Nodes, trial.Tokens, trial.Authorities = slices.Clone(trial.Nodes), slices.Clone(trial.Tokens), slices.Clone(trial.Authorities)
	if change(&trial) != nil {
		return nil
	}
	if err := m.Update(ctx, change); err != nil && !errors.Is(err, errNothing) {
		return err
	}
	return nil
}
