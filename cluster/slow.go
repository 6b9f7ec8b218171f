package cluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// A node is slow if its fast probes take much longer than its peers' slow ones. Comparing opposite
// quartiles blames nobody for noise, or while all nodes turn slow or recover a few seconds apart.
const (
	slowFactor = 5
	slowFloor  = 20 * time.Millisecond

	// A node that does twice its peers' work, and at least this much, has a higher floor.
	busyFloor    = 100 * time.Millisecond
	busyDiskRate = 16 << 20
	busyLoad     = 500

	// A slow node must stay below half of the limit for a probation period, which doubles with
	// each relapse.
	firstProbation = 30 * time.Second
	maxProbation   = 32 * time.Minute
	relapseWithin  = time.Hour
)

// slowDetector belongs to one term of a leader.
type slowDetector struct {
	slow    map[uuid.UUID]string // starts with the previous leader's verdict
	history map[uuid.UUID]slowHistory
	began   time.Time // it does not know which nodes were busy before
}

type slowHistory struct {
	lastSlow  time.Time
	lastBusy  time.Time
	probation time.Duration
}

// judge returns the slow nodes with the reasons. The map is not modified afterwards.
func (d *slowDetector) judge(now time.Time, s *meta.State, reports map[uuid.UUID]Report) map[uuid.UUID]string {
	if d.history == nil {
		d.history, d.began = map[uuid.UUID]slowHistory{}, now
		for node := range d.slow {
			d.history[node] = slowHistory{lastSlow: now, probation: firstProbation}
		}
	}
	members := slices.DeleteFunc(slices.Clone(s.Nodes), func(n *meta.Node) bool { return n.State == meta.Gone })
	loads := map[uuid.UUID]int64{}
	for node, r := range reports {
		for _, use := range r.Volumes {
			loads[node] += use.Load
		}
	}
	slow, room := map[uuid.UUID]string{}, len(members)/2-len(d.slow)
	for _, n := range members {
		h, floor := d.history[n.ID], slowFloor
		if busierThanPeers(n.ID, reports, loads) {
			h.lastBusy = now
		}
		if now.Sub(h.lastBusy) < probeWindow*probeInterval/2 { // most samples are from that time
			floor = busyFloor
		}
		calm := now.Sub(h.lastBusy)
		if d.slow[n.ID] == "" { // otherwise an earlier leader has already counted its stalls
			calm = min(calm, now.Sub(d.began))
		}
		c := worse(compareWithPeers(n.ID, reports, floor), compareStalls(n.ID, reports, calm))
		if reason, was := d.slow[n.ID]; was {
			if c.excess > 0.5 {
				h.lastSlow = now
			}
			if now.Sub(h.lastSlow) < h.probation {
				slow[n.ID] = reason
			}
		} else if c.excess > 1 && room > 0 {
			if h.probation = min(2*h.probation, maxProbation); now.Sub(h.lastSlow) > relapseWithin {
				h.probation = firstProbation
			}
			h.lastSlow, slow[n.ID] = now, c.reason
			room--
		}
		d.history[n.ID] = h
	}
	d.slow = slow
	return slow
}

func busierThanPeers(node uuid.UUID, reports map[uuid.UUID]Report, loads map[uuid.UUID]int64) bool {
	var peerRates, peerLoads []int64
	for id, r := range reports {
		if id != node {
			peerRates, peerLoads = append(peerRates, r.Latency.DiskRate), append(peerLoads, loads[id])
		}
	}
	return reports[node].Latency.DiskRate > max(busyDiskRate, 2*upperMedian(peerRates)) ||
		loads[node] > max(busyLoad, 2*upperMedian(peerLoads))
}

// comparison sets one figure of a node against that of its peers.
type comparison struct {
	reason string
	excess float64 // the node's figure, divided by the limit
}

func worse(a, b comparison) comparison {
	if b.excess > a.excess {
		return b
	}
	return a
}

// compareWithPeers returns the worst comparison: of a node's CPU, its disk or its link. A wait for
// the CPU is part of the other two, so it raises their limits.
func compareWithPeers(node uuid.UUID, reports map[uuid.UUID]Report, floor time.Duration) (worst comparison) {
	var waits, syncs, reads, links []time.Duration
	for id, r := range reports {
		if id != node {
			waits, reads = append(waits, r.Latency.Scheduling.High), append(reads, r.Latency.Read.High)
			syncs, links = append(syncs, r.Latency.Sync.High), append(links, r.Latency.bestLink(node).High)
		}
	}
	own := reports[node].Latency
	compare := func(what string, took time.Duration, peers []time.Duration, excuse time.Duration) {
		usual := upperMedian(slices.DeleteFunc(peers, func(d time.Duration) bool { return d == 0 }))
		limit := max(floor, slowFactor*usual, slowFactor*excuse)
		if excess := float64(took) / float64(limit); usual > 0 && excess > worst.excess {
			reason := fmt.Sprintf("%s took %v, against %v on its peers", what, took.Round(time.Millisecond), usual.Round(10*time.Microsecond))
			worst = comparison{reason, excess}
		}
	}
	compare("waiting for the CPU", own.Scheduling.Low, waits, 0)
	compare("a disk sync", own.Sync.Low, syncs, own.Scheduling.High)
	compare("a disk read", own.Read.Low, reads, own.Scheduling.High)
	if len(own.Links) > 1 { // a single link does not tell which end is slow
		compare("a network round trip", own.bestLink(node).Low, links, own.Scheduling.High)
	}
	return worst
}

// bestLink returns the fastest link that does not lead to a given node, or zero.
func (l Latency) bestLink(except uuid.UUID) (best Quartiles) {
	for peer, q := range l.Links {
		if peer != except && (best.Low == 0 || q.Low+q.High < best.Low+best.High) {
			best = q
		}
	}
	return best
}

// upperMedian sorts values. It returns 0 if there are none.
func upperMedian[T ~int64](values []T) T {
	if len(values) == 0 {
		return 0
	}
	slices.Sort(values)
	return values[len(values)/2]
}
