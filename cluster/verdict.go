package cluster

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// Cause is the kind of fault that keeps a node from serving as well as its peers.
type Cause string

// The causes of a Verdict.
const (
	CauseLinks  Cause = "links"  // its links to its peers pass no large packets
	CauseBucket Cause = "bucket" // it cannot use a bucket
	CauseKey    Cause = "key"    // it lacks a master key
	CauseSpeed  Cause = "speed"  // its CPU, disk or link is far slower than its peers'
	CauseDisk   Cause = "disk"   // its journal, maps or read cache have failed, or dirty data is unreadable
)

// The parts of layout.reluctance. A volume moves only to a node with a lower sum.
const (
	reluctanceDegraded = 1  // hosts are served, but slowly
	reluctanceLeaving  = 2  // for each step of meta.State.Leaving
	reluctanceUnable   = 8  // some of the hosts' commands wait
	reluctanceRefusing = 16 // no write succeeds
	reluctanceWitness  = 32
)

// NeedJournal is the name of the Need with CauseDisk that stands for the journal alone.
const NeedJournal = "journal"

// NeedJournalData is the name of the Need with CauseDisk that stands for reading dirty data back.
const NeedJournalData = "journal data"

// refusesWrites reports whether the node's journal is unusable.
func (v Verdict) refusesWrites() bool { return v.Cause == CauseDisk && v.Name == NeedJournal }

func (v Verdict) reluctance() int {
	if v.refusesWrites() {
		return reluctanceRefusing
	}
	if v.Cause == CauseDisk && v.Name == NeedJournalData {
		return reluctanceUnable
	}
	switch v.Cause {
	case CauseLinks, CauseBucket, CauseKey:
		return reluctanceUnable
	case "":
		return 0
	}
	return reluctanceDegraded
}

// Verdict is the leader's finding that a node serves worse than its peers. No node has one for a
// fault that all nodes share. The zero value means that the node can serve.
type Verdict struct {
	Cause  Cause  `json:"cause"`
	Reason string `json:"reason"`
	Name   string `json:"name,omitempty"` // of the Need, if it lacks one
}

// replicaKey names one node's replica of one volume.
type replicaKey struct{ volume, node uuid.UUID }

// rulings are the verdicts, and their weight for each replica.
type rulings struct {
	verdicts map[uuid.UUID]Verdict // the worst one of each node
	slow     map[uuid.UUID]string  // the reasons of the nodes that are also bad replicas and leaders
	// lacking has the reluctance of the replicas that lack a Need.
	lacking map[replicaKey]int
	// outage means that a bucket fails for a node and for all its peers. A move could then make cached
	// data unreadable.
	outage bool
}

// handicap returns what a node's faults add to its reluctance to own a volume.
func (r *rulings) handicap(volume, node uuid.UUID) (n int) {
	if r.verdicts[node].Cause == CauseLinks {
		return reluctanceUnable
	}
	if r.slow[node] != "" {
		n = reluctanceDegraded
	}
	return max(n, r.lacking[replicaKey{volume, node}])
}

// judge turns the nodes' reports into verdicts. It belongs to one term of a leader.
type judge struct {
	speed slowDetector
	links linkDetector
	last  map[uuid.UUID]Verdict
}

// newJudge continues from the verdicts of the previous leader.
func newJudge(now time.Time, inherited map[uuid.UUID]Verdict) *judge {
	j := &judge{last: inherited}
	j.speed.slow = map[uuid.UUID]string{}
	j.links = linkDetector{narrow: map[[2]uuid.UUID]time.Time{}, blamed: map[uuid.UUID]dated[string]{}}
	for node, v := range inherited {
		switch v.Cause {
		case CauseSpeed:
			j.speed.slow[node] = v.Reason
		case CauseLinks:
			j.links.blamed[node] = dated[string]{v.Reason, now}
		}
	}
	return j
}

// rule returns the current rulings. Their maps are not modified afterwards.
func (j *judge) rule(now time.Time, s *meta.State, reports map[uuid.UUID]Report, seen func(uuid.UUID) fitness) rulings {
	r := rulings{verdicts: map[uuid.UUID]Verdict{}, slow: j.speed.judge(now, s, reports), lacking: map[replicaKey]int{}}
	add := func(node uuid.UUID, v Verdict) {
		if v.reluctance() > r.verdicts[node].reluctance() {
			r.verdicts[node] = v
		}
	}
	for node, reason := range r.slow {
		add(node, Verdict{Cause: CauseSpeed, Reason: reason})
	}
	for node, reason := range j.links.judge(now, reports, seen) {
		add(node, Verdict{Cause: CauseLinks, Reason: reason.value})
	}
	for node, v := range j.last { // a new leader has no reports at first
		_, reported := reports[node]
		if isNeed := v.Cause != CauseLinks && v.Cause != CauseSpeed; isNeed && !reported && seen(node).healthy {
			add(node, v)
		}
	}
	for node, report := range reports {
		for _, f := range report.Faults {
			switch {
			case !seen(node).healthy:
			case slices.ContainsFunc(f.Better, func(peer uuid.UUID) bool { return seen(peer).healthy }):
				add(node, f.Verdict)
				r.weigh(s, node, f)
			case f.Cause == CauseBucket:
				r.outage = true
			}
		}
	}
	j.last = r.verdicts
	return r
}

// weigh records which replicas lack a need. If the owner does, so does every peer that has not
// passed the check: a volume moves only on evidence.
func (r *rulings) weigh(s *meta.State, node uuid.UUID, f Fault) {
	for _, volume := range f.Volumes {
		lacking := []uuid.UUID{node}
		if c := s.Configuration(volume); c != nil && c.Owner == node {
			lacking = c.Replicas
		}
		for _, id := range lacking {
			if key := (replicaKey{volume, id}); !slices.Contains(f.Better, id) {
				r.lacking[key] = max(r.lacking[key], f.reluctance())
			}
		}
	}
}

const (
	// linkSkew is how much later one node may find a fault of the links than another.
	linkSkew = 3 * probeInterval
	// linkMemory is how long a link counts as narrow after it has recovered. The links of a fault
	// that all nodes share do not recover at the same moment either.
	linkMemory = 15 * time.Second
)

// linkDetector finds the nodes whose own port or interface drops large packets.
type linkDetector struct {
	narrow map[[2]uuid.UUID]time.Time  // when each link was last reported, under both orders of its ends
	blamed map[uuid.UUID]dated[string] // the reason, and when the node last had a narrow link
}

// judge blames a narrow link on the end that has more of them. One link alone does not tell which
// end is at fault, so a verdict takes two.
func (d *linkDetector) judge(now time.Time, reports map[uuid.UUID]Report, seen func(uuid.UUID) fitness) map[uuid.UUID]dated[string] {
	lasting := map[[2]uuid.UUID]bool{}
	for node, r := range reports {
		for peer, age := range r.Latency.Narrow {
			if seen(node).healthy && seen(peer).healthy {
				for _, ends := range [][2]uuid.UUID{{node, peer}, {peer, node}} {
					d.narrow[ends], lasting[ends] = now, lasting[ends] || age >= linkSkew
				}
			}
		}
	}
	maps.DeleteFunc(d.narrow, func(_ [2]uuid.UUID, at time.Time) bool { return now.Sub(at) > linkMemory })
	narrow, blames := map[uuid.UUID]int{}, map[uuid.UUID]int{}
	for ends := range d.narrow {
		narrow[ends[0]]++
	}
	for ends, lasts := range lasting {
		if lasts && narrow[ends[0]] > narrow[ends[1]] {
			blames[ends[0]]++
		}
		if was, ok := d.blamed[ends[0]]; ok {
			d.blamed[ends[0]] = dated[string]{was.value, now}
		}
	}
	for node, links := range blames {
		if links >= 2 {
			d.blamed[node] = dated[string]{fmt.Sprintf("its links to %d peers pass no large packets", links), now}
		}
	}
	maps.DeleteFunc(d.blamed, func(_ uuid.UUID, v dated[string]) bool { return now.Sub(v.at) >= firstProbation })
	return d.blamed
}

func (m *Member) logVerdicts(was, is map[uuid.UUID]Verdict) {
	for node, v := range is {
		if was[node].Cause != v.Cause {
			m.opt.Logger.Warn("a node serves worse than its peers", "of_node", node, "cause", v.Cause, "reason", v.Reason)
		}
	}
	for node, v := range was {
		if is[node].Cause == "" {
			m.opt.Logger.Info("a node is no longer avoided", "of_node", node, "cause", v.Cause)
		}
	}
}
