package main

import (
	"fmt"
	"strings"
)

// This file formats the README's figures.

// times formats the ratio of a series to a peer.
func (r *Report) times(s *Series, peer string) string {
	if ratio := ratios(s, r.beside(s, peer), perSecond); ratio > 0 {
		return number(ratio) + "×"
	}
	return "-"
}

func (r *Report) tierSummary() section {
	t := table{{"Workload", "Queue depth", ours, "p99", "vs. " + peerTgt, "vs. " + peerS3backer}}
	for _, l := range append(cachedLoads, skewedLoad) {
		if s := r.find(l.tierID(ours)); s != nil && l != libiscsiLoad {
			t = append(t, s.row(micro(s.Median.P99), r.times(s, peerTgt), r.times(s, peerS3backer)))
		}
	}
	return marked("summary tier", []table{t})
}

func (r *Report) busySummary() section {
	small, bulk, sustained := r.find(smallNeighbour.tierID(ours)), r.find(bulkNeighbour.tierID(ours)), r.find(sustainedLoad.tierID(ours))
	if small == nil || bulk == nil || sustained == nil {
		return marked("summary busy", nil)
	}
	tgt := r.beside(small, peerTgt)
	return marked("summary busy", nil,
		fmt.Sprintf("Sustained for %.0f s, random writes run at %s IOPS.", sustainedTimes*r.Options.TierTime.Seconds(), sustained.rate()),
		fmt.Sprintf("Beside a bulk writer on another volume, a 4 KiB writer at depth 1 gets %s IOPS with a p99 of %s; tgt gives %s and %s.",
			small.rate(), micro(small.Median.P99), tgt.rate(), micro(tgt.Median.P99)),
		fmt.Sprintf("The bulk writer gets %s MB/s, %s tgt's rate.", bulk.rate(), r.times(bulk, peerTgt)))
}

func (r *Report) fleetSummary() section {
	s := marked("summary fleet", nil)
	for _, t := range r.Fleet {
		if strings.HasPrefix(t.Task, singleFailover) {
			s.about = append(s.about, fmt.Sprintf("When a cluster node was killed, writes to one of its volumes paused for %.1f s.", t.Seconds))
		} else if t.Task == fleetFailover {
			s.about = append(s.about, fmt.Sprintf("All %d had taken a write after %.1f s.", r.Options.Volumes, t.Seconds))
		}
	}
	return s
}

// agedSummary describes the largest volume.
func (r *Report) agedSummary() section {
	if len(r.Aged) == 0 {
		return marked("summary aged", nil)
	}
	v := r.Aged[len(r.Aged)-1]
	return marked("summary aged", nil,
		fmt.Sprintf("In the engine alone, an [aged %d GiB volume](%s#aged-volumes) of %s million extents takes random writes at %s× the rate of a new one.",
			v.GiB, performancePage, v.millionExtents(), number(v.Metrics[agedRate])),
		fmt.Sprintf("A snapshot of a small change takes %s s, a clone %s s, and a restore %s s.",
			number(v.Metrics[agedSnapshot]), number(v.Metrics[agedClone]), number(v.Metrics[agedRestore])))
}
