package cluster

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/isergate/isergate/cluster/meta"
)

const (
	// minLapse is the shortest lapse that is reported. An ordinary election can cause a shorter one.
	minLapse = time.Second
	// lapsesTimeout bounds the wait for the peers' lapses.
	lapsesTimeout = 3 * time.Second
	// shortLapse is how long a node without a lease expects a renewal, if it knows of nothing against it.
	shortLapse = 5 * time.Second
)

// Lapse is a time in which a node had no lease, and so served no volumes.
type Lapse struct {
	Scope  LapseScope
	Length time.Duration
	Ended  time.Time
	// Restarted means that the process started during the lapse. The length then counts from the
	// last entry of its Raft log, by the clock of the leader that made that entry.
	Restarted bool
}

// LapseScope says which nodes shared a Lapse.
type LapseScope int

// The scopes of a Lapse.
const (
	LapseUnknown LapseScope = iota // no peer has answered, as those of older releases do not
	LapseNode                      // a peer kept its lease
	LapseSite                      // no node had a lease
)

// lapses is a member's record of the times without a lease. Member.leasing guards it.
type lapses struct {
	stallLog
	held  bool      // the process has held a lease
	began time.Time // of a lapse that a late renewal has not ended; otherwise zero
}

// MayBeReplaced reports whether the node has no lease, and should expect others to take over its
// volumes. It is false during a short lapse that a renewal is likely to end. This is advice on when
// to send hosts to other nodes: only the lease permits an answer.
func (m *Member) MayBeReplaced() bool {
	now := time.Now()
	left, recorded := m.Lease().Left(now), m.State().Lease(m.node)
	switch {
	case left > 0:
		return false
	case left < -shortLapse, recorded == nil, recorded.Expired:
		return true
	case m.engine.Load() == nil: // without Raft, the node would not learn of an expiry
		t := m.trouble.Load()
		return t != nil && t.health == Failed || !m.tolerated.Load().Holds(now)
	}
	return !m.inTouch.Load()
}

// noteRenewal records how much was left of the previous lease when a new one replaced it, and the
// end of a lapse. The caller holds m.leasing.
func (m *Member) noteRenewal(now time.Time, previous Lease) {
	if !previous.From.IsZero() {
		left := previous.Left(now)
		if least, known := m.LeastMargin(); !known || left < least {
			m.margin.Store(&left)
		}
	}
	l := &m.lapses
	began, lapsed := m.lapsedSinceLocked(now, previous)
	if !lapsed {
		return
	}
	if m.Lease().remaining(now) == 0 {
		l.began = began
		return
	}
	if began.Before(now) { // the last leader's clock may be ahead
		l.add(began, now)
	}
	lapse := Lapse{Length: now.Sub(began), Ended: now, Restarted: !l.held}
	l.held, l.began = true, time.Time{}
	if m.opt.OnLapse != nil && !began.IsZero() && lapse.Length >= minLapse {
		m.done.Go(func() { m.reportLapse(lapse) })
	}
}

// lapsedSinceLocked reports whether a lease has run out, and since when the node has had none. That
// time is zero if it is unknown. A step of the wall clock is no lapse here.
func (m *Member) lapsedSinceLocked(now time.Time, lease Lease) (since time.Time, lapsed bool) {
	switch l := &m.lapses; {
	case !l.held && m.atStart == nil:
		return time.Time{}, true
	case !l.held:
		return m.atStart.Until, true
	case !l.began.IsZero():
		return l.began, true
	}
	return lease.From.Add(lease.Length), lease.remaining(now) == 0
}

// recentLapses returns the lapses for a Report.
func (m *Member) recentLapses(now time.Time) []Stall {
	m.leasing.Lock()
	defer m.leasing.Unlock()
	return m.lapses.recent(now)
}

// tellLapses answers with the node's lapses, including one that has not ended.
func (m *Member) tellLapses(w http.ResponseWriter, _ *http.Request) {
	m.leasing.Lock()
	now := time.Now()
	all := m.lapses.since(time.Time{}, now)
	if since, lapsed := m.lapsedSinceLocked(now, m.Lease()); lapsed {
		all = append(all, Stall{Began: now.Sub(since)})
	}
	m.leasing.Unlock()
	reply(w, all)
}

// reportLapse finds out whether the peers shared a lapse, and calls Options.OnLapse. A restart is
// reported only if the whole site was down, and then with the length of that outage.
func (m *Member) reportLapse(l Lapse) {
	asked := time.Now()
	peers, answers := m.askLapses()
	ended := asked.Sub(l.Ended)
	shared := sharedLapse(Stall{Began: ended + l.Length, Ended: ended}, answers)
	unanswered := len(answers) == 0 && (peers > 0 || l.Restarted)
	switch {
	case unanswered:
		l.Scope = LapseUnknown
	case shared.length() >= minLapse:
		l.Scope, l.Length, l.Ended = LapseSite, shared.length(), asked.Add(-shared.Ended)
	case shared.length() > l.Length/2: // a brief outage of the site
		return
	default:
		l.Scope = LapseNode
	}
	if l.Scope == LapseSite || !l.Restarted {
		m.opt.OnLapse(l)
	}
}

// askLapses returns the number of peers, and the lapses of those that answer.
func (m *Member) askLapses() (peers int, answers [][]Stall) {
	ctx, cancel := context.WithTimeout(m.life, lapsesTimeout)
	defer cancel()
	var mu sync.Mutex
	var asked sync.WaitGroup
	for _, n := range m.State().Nodes {
		if n.ID == m.node || n.State == meta.Gone {
			continue
		}
		peers++
		asked.Go(func() {
			var lapses []Stall
			if err := m.post(ctx, n.ID, "/lapses", nil, &lapses); err == nil {
				mu.Lock()
				defer mu.Unlock()
				answers = append(answers, lapses)
			}
		})
	}
	asked.Wait()
	return peers, answers
}

// sharedLapse returns the longest part of a lapse that lies within a lapse of every peer, or zero.
func sharedLapse(own Stall, peers [][]Stall) Stall {
	parts := []Stall{own}
	for _, lapses := range peers {
		var shared []Stall
		for _, a := range parts {
			for _, b := range lapses {
				if both := (Stall{Began: min(a.Began, b.Began), Ended: max(a.Ended, b.Ended)}); both.Began > both.Ended {
					shared = append(shared, both)
				}
			}
		}
		parts = shared
	}
	return slices.MaxFunc(append(parts, Stall{}), func(a, b Stall) int { return cmp.Compare(a.length(), b.length()) })
}

// LeastMargin returns the least time that was left of the node's lease when it was renewed.
// It is negative if the lease has lapsed, and unknown before the second renewal.
func (m *Member) LeastMargin() (margin time.Duration, known bool) {
	if least := m.margin.Load(); least != nil {
		return *least, true
	}
	return 0, false
}
