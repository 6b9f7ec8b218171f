package simulation

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/health"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// aftermath is how long after the end of a fault a problem may still begin.
const aftermath = 20 * time.Second

// silenceNoticed is how long the target takes to find that a host does not answer.
const silenceNoticed = 25 * time.Second

// faultTimes says when a site last had a fault of each kind.
type faultTimes struct {
	node, bucket time.Time
	outage       time.Time // a bucket failed; a thin link is no outage
	drive        time.Time // a node's drive failed
	cutOff       time.Time // some nodes lacked the buckets, and others had them
}

func (site *modelSite) noteNodeFault() { site.lastFault.node = time.Now() }

func (site *modelSite) noteBucketFault() { site.lastFault.bucket = time.Now() }

func (site *modelSite) noteCutOff() {
	site.noteBucketFault()
	site.lastFault.cutOff = time.Now()
}

func (site *modelSite) noteDriveFault() {
	site.noteNodeFault()
	site.lastFault.drive = time.Now()
}

// noteFaults records the present faults. It must be called before one ends.
func (site *modelSite) noteFaults() {
	if site.faulty != nil || len(site.drained) > 0 || len(site.working()) < len(site.Nodes) {
		site.noteNodeFault()
	}
	if site.faulty != nil || len(site.outages) > 0 {
		site.noteBucketFault()
		site.lastFault.outage = time.Now()
	}
	if site.worn != nil {
		site.noteDriveFault()
	}
	if site.faulty != nil && site.faulty.BucketFault.Load() != nil {
		site.noteCutOff()
	}
}

// checkAlarms fails if the recommended site raises a critical problem that no fault explains. Like
// an operator's pager, it ignores one that ends before it is announced.
func (s *simulation) checkAlarms(site *modelSite) {
	if !s.watchesAlarms {
		return
	}
	site.noteFaults()
	for _, n := range Those(site.Nodes, (*SimNode).Running) {
		g := n.Gateway()
		if g == nil { // a command's crash has come meanwhile
			continue
		}
		monitor := g.Parts.Monitor
		// Health is costly. Each node records no_quorum for itself, and a loss is announced at once.
		announced := Those(monitor.Open(), mayBeCritical)
		if id := string(api.ProblemNoQuorum); monitor.IsOpen(id) {
			announced = append(announced, id)
		}
		if slices.ContainsFunc(site.copies, func(c *modelCopy) bool { return c.listed.LostWrites != nil }) {
			announced = append(announced, string(api.ProblemWritesLost))
		}
		if len(announced) > 0 {
			simTurn{simulation: s, site: site}.checkAnnounced(n, announced)
		}
	}
	s.counts["check: no false alarm"]++
}

func mayBeCritical(id string) bool {
	code, _, _ := strings.Cut(id, ":")
	return slices.ContainsFunc(health.Kinds, func(k health.Kind) bool {
		sometimes := k.Code == api.ProblemNodeDown || k.Code == api.ProblemNodeImpaired
		return string(k.Code) == code && (k.Severity == api.SeverityCritical || sometimes)
	})
}

func (t simTurn) checkAnnounced(n *SimNode, ids []string) {
	ctx, cancel := context.WithTimeout(t.t.Context(), 10*time.Second)
	defer cancel()
	found, _ := n.Client.Health(ctx) // the next check asks again
	for _, p := range found.Problems {
		if p.Severity != api.SeverityCritical || !slices.Contains(ids, p.ID) {
			continue
		}
		if !t.explainsAlarm(p) {
			t.failf("a false alarm at %s: %s since %.3f: %s %s", n.Name, p.ID, p.Since.Sub(t.began).Seconds(), p.Summary, p.Detail)
		}
		t.counts["alarms that a fault explains: "+string(p.Code)]++
	}
}

// explainsAlarm allows only outages. No ordinary fault loses or damages data.
func (t simTurn) explainsAlarm(p api.Problem) bool {
	follows := func(fault time.Time) bool { return p.Since.Before(fault.Add(aftermath)) }
	switch last := t.site.lastFault; p.Code {
	case api.ProblemNoQuorum, api.ProblemNodeDown:
		return follows(last.node)
	case api.ProblemHostCutOff:
		return p.Since.Before(last.node.Add(aftermath + silenceNoticed))
	case api.ProblemVolumeStalled:
		return follows(last.node) || follows(last.outage)
	case api.ProblemBucketUnreachable:
		return follows(last.bucket)
	case api.ProblemBucketUnsafe:
		return strings.HasPrefix(p.ID, "bucket_unsafe:conditions-") && follows(last.bucket)
	case api.ProblemNodeImpaired:
		if strings.HasPrefix(p.ID, "node_impaired:bucket-") {
			return follows(last.cutOff)
		}
		return namesIOError(p) && follows(last.drive)
	case api.ProblemVolumeNotServed, api.ProblemContractUnmet:
		return p.ID != "volume_not_served:set_back" && (follows(last.node) || follows(last.bucket))
	case api.ProblemRecoveryFailed: // the check has met a deletion
		return t.excuseOfAll(p, simTurn.volumeExcuse) != ""
	}
	return false
}
