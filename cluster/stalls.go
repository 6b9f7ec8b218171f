package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
)

// Quartiles miss a fault that comes and goes, so each node also reports its stalls. The leader
// scores them, and compares the scores. DESIGN.md has the rules, under "Verdicts".
const (
	stallFloor  = 150 * time.Millisecond // below TCP's shortest retransmission timeout
	stallWindow = 10 * time.Minute
	maxStalls   = 64 // of one kind; more could not change a comparison

	// A stall scores one point for each second begun, so a verdict takes at least three stalls.
	maxStallScore = 3
	stallLimit    = 3 * maxStallScore

	// Stalls within minStallSpan are one incident. The fault is over if none has followed for stallQuiet.
	minStallSpan = 20 * time.Second
	stallQuiet   = 10 * time.Second
)

// Stalls lists the recent times at which a node would have kept commits waiting, oldest first.
type Stalls struct {
	Watched    time.Duration         `json:"watched_ns"` // how long the process has run
	Sync       []Stall               `json:"sync,omitempty"`
	Scheduling []Stall               `json:"scheduling,omitempty"`
	Links      map[uuid.UUID][]Stall `json:"links,omitempty"` // has a key for each probed peer
	Lease      []Stall               `json:"lease,omitempty"` // lapses
}

// Stall is a run of late probes, or a lapse of the lease. Its times are ages, because the nodes'
// clocks may differ.
type Stall struct {
	Began   time.Duration `json:"began_ns"`
	Ended   time.Duration `json:"ended_ns"`
	Longest time.Duration `json:"longest_ns"` // of its probes
}

func (s Stall) length() time.Duration { return s.Began - s.Ended }

// stallLog records the stalls of one kind.
type stallLog struct {
	stalls []loggedStall
	open   bool // the latest probe was late
}

type loggedStall struct {
	began, ended time.Time
	longest      time.Duration
}

// sample records a probe that has just ended. A stall lasts until the next prompt one.
func (l *stallLog) sample(now time.Time, took time.Duration) {
	switch {
	case took < stallFloor:
	case l.open:
		s := &l.stalls[len(l.stalls)-1]
		s.ended, s.longest = now, max(s.longest, took)
	default:
		l.add(now.Add(-took), now)
	}
	l.open = took >= stallFloor
}

func (l *stallLog) add(began, ended time.Time) {
	l.stalls = append(l.stalls[max(0, len(l.stalls)+1-maxStalls):], loggedStall{began, ended, ended.Sub(began)})
}

// since returns the stalls that have ended after a time.
func (l *stallLog) since(from, now time.Time) (stalls []Stall) {
	for _, s := range l.stalls {
		if s.ended.After(from) {
			stalls = append(stalls, Stall{now.Sub(s.began), now.Sub(s.ended), s.longest})
		}
	}
	return stalls
}

func (l *stallLog) recent(now time.Time) []Stall { return l.since(now.Add(-stallWindow), now) }

// stallTally sums up stalls of one kind.
type stallTally struct {
	count, score int
	all          Stall // from the first to the last
}

func tally(stalls []Stall, counts func(Stall) bool) (t stallTally) {
	for _, s := range stalls {
		if counts(s) {
			t.count++
			t.score += min(maxStallScore, 1+int(s.length()/time.Second))
			t.all = Stall{max(t.all.Began, s.Began), s.Ended, max(t.all.Longest, s.Longest)}
		}
	}
	return t
}

// recurring reports whether the stalls are more than one incident, and still go on.
func (t stallTally) recurring() bool {
	return t.all.length() >= minStallSpan && t.all.Ended < stallQuiet
}

func byScore(a, b stallTally) int { return cmp.Compare(a.score, b.score) }

// bestLink tallies the link with the fewest stalls, among those to reporting nodes other than the
// given one. It also returns the number of such links.
func (s *Stalls) bestLink(except uuid.UUID, reports map[uuid.UUID]Report, counts func(Stall) bool) (best stallTally, links int) {
	for peer, stalls := range s.Links {
		if _, up := reports[peer]; !up || peer == except {
			continue
		}
		t := tally(stalls, counts)
		if links == 0 || cmp.Or(byScore(t, best), cmp.Compare(t.all.Ended, best.all.Ended)) < 0 {
			best = t
		}
		links++
	}
	return best, links
}

// compareStalls returns the worst comparison of a node's stalls with those of its peers. It must
// stand out from most of the peers that report stalls, which older releases do not. The node has
// been no busier than its peers for the time calm.
func compareStalls(node uuid.UUID, reports map[uuid.UUID]Report, calm time.Duration) (worst comparison) {
	if reports[node].Stalls == nil {
		return worst
	}
	var kinds [stallKinds][]comparison
	for peer, r := range reports {
		if peer == node || r.Stalls == nil {
			continue
		}
		for kind, c := range compareStallsWith(node, peer, reports, calm) {
			kinds[kind] = append(kinds[kind], c)
		}
	}
	for _, all := range kinds {
		if len(all) > 0 {
			slices.SortFunc(all, func(a, b comparison) int { return cmp.Compare(a.excess, b.excess) })
			worst = worse(worst, all[(len(all)-1)/2])
		}
	}
	return worst
}

const stallKinds = 4

// compareStallsWith compares each kind of stall over the time for which both processes have run.
// A restart therefore counts against nobody.
func compareStallsWith(node, peer uuid.UUID, reports map[uuid.UUID]Report, calm time.Duration) [stallKinds]comparison {
	own, other, usual := reports[node].Stalls, reports[peer].Stalls, reports[peer].Latency
	watched := min(own.Watched, other.Watched)
	// The peer has the benefit of the doubt about a stall at the start of that time.
	ofPeer := func(s Stall) bool { return s.Ended < watched }
	beyond := func(usual Quartiles) func(Stall) bool {
		return func(s Stall) bool {
			floor := stallFloor
			if s.Began > calm { // its own work may have caused it
				floor *= busyFloor / slowFloor
			}
			return s.Began < watched && s.Longest >= max(floor, slowFactor*usual.Low)
		}
	}
	compare := func(what string, t, peers stallTally) comparison {
		if !t.recurring() {
			return comparison{}
		}
		reason := fmt.Sprintf("%s %d times in %v, for up to %v, against %d on its peers",
			what, t.count, t.all.length().Round(time.Second), t.all.Longest.Round(time.Millisecond), peers.count)
		return comparison{reason, float64(t.score) / (stallLimit - 0.5 + slowFactor*float64(peers.score))}
	}
	peerCPU, peerDisk := tally(other.Scheduling, ofPeer), tally(other.Sync, ofPeer)
	peerLink, peerLinks := other.bestLink(node, reports, ofPeer)
	ownLink, ownLinks := own.bestLink(node, reports, beyond(usual.bestLink(node)))
	if ownLinks < 2 || peerLinks == 0 { // a single link does not tell which end is at fault
		ownLink = stallTally{}
	}
	// Any fault of a peer can cost this node its lease, because the peer may be the leader.
	peerAny := slices.MaxFunc([]stallTally{tally(other.Lease, ofPeer), peerCPU, peerDisk, peerLink}, byScore)
	return [...]comparison{
		compare("its process stood still", tally(own.Scheduling, beyond(usual.Scheduling)), peerCPU),
		compare("its journal disk stalled", tally(own.Sync, beyond(usual.Sync)), peerDisk),
		compare("its network stalled", ownLink, peerLink),
		compare("its lease lapsed", tally(own.Lease, beyond(Quartiles{})), peerAny),
	}
}
