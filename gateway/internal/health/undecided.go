package health

import (
	"slices"
	"strings"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
)

// RuleProblem returns the ID of the problem of a bucket's lifecycle rule.
func RuleProblem(url string) string {
	return string(api.ProblemBucketUnsafe) + ":rule-" + bucketSubject(url)
}

// undecided returns the recorded problems that are missing from found although nothing shows that
// they have ended: whoever could tell is down, or has not looked since a restart or failover.
func (m *Monitor) undecided(in *Input, found []api.Problem) (kept []api.Problem) {
	if in.Cluster.Error != "" || in.Overview.Incomplete { // without quorum, no record is closed
		return nil
	}
	for _, value := range m.opt.Ledger.shared.Records(openPrefix) {
		r := decode[openRecord](value)
		if r == nil || r.Closed != nil || slices.ContainsFunc(found, func(p api.Problem) bool { return p.ID == r.Problem.ID }) {
			continue
		}
		p := &r.Problem
		byNode := func(n api.NodeOverview) bool { return nodeCannotTell(in, &n, p) }
		byOwner := func(s api.VolumeSummary) bool {
			return slices.Contains(p.Volumes, s.Name) && ownerCannotTell(in, &s, p)
		}
		unpriced := p.Code == api.ProblemOverBudget && in.Budget.undecided()
		if unpriced || pathsCannotTell(in, p, found) || slices.ContainsFunc(in.Overview.Nodes, byNode) || slices.ContainsFunc(in.Overview.Volumes, byOwner) {
			p.Dismissed = false // Judge decides
			narrow(in, p)
			kept = append(kept, *p)
		}
	}
	return kept
}

// narrow drops from a recorded problem the nodes that have since reported being rid of it, so that
// nobody repairs or restarts those while the others are down.
func narrow(in *Input, p *api.Problem) {
	if !slices.Contains(ofEachNode, p.Code) {
		return
	}
	e := evaluation{Input: *in}
	left := slices.DeleteFunc(slices.Clone(p.Nodes), func(id string) bool {
		return !slices.ContainsFunc(in.Overview.Nodes, func(n api.NodeOverview) bool { return n.ID == id && nodeCannotTell(in, &n, p) })
	})
	if len(left) == 0 {
		return
	}
	p.Summary, p.Nodes = strings.Replace(p.Summary, e.names(p.Nodes), e.names(left), 1), left
	if absent := e.absent(); advisesRestart(p) && includes(absent, left) {
		p.Next, p.Command = "Bring "+e.names(left)+" back, and stop no other node. Only then is it known whether the problem remains.", "isergate cluster list"
	}
}

// ofEachNode are the codes that each node reports of itself.
var ofEachNode = []api.ProblemCode{
	api.ProblemBucketUnsafe, api.ProblemBucketsDiffer, api.ProblemCredentialExpiring, api.ProblemJournalFilling,
	api.ProblemKeyMissing, api.ProblemNodeImpaired, api.ProblemRestartPending, api.ProblemSettingsDiffer,
}

func (in *Input) undecidedOn(node, id string) bool {
	c := in.Conditions[node]
	return c != nil && slices.Contains(c.Undecided, id)
}

func nodeCannotTell(in *Input, n *api.NodeOverview, p *api.Problem) bool {
	named := slices.Contains(p.Nodes, n.ID)
	silent, undecided := n.Status == nil || n.Status.Cluster != "", in.undecidedOn(n.ID, p.ID)
	if slices.Contains(ofEachNode, p.Code) {
		return named && (silent || undecided)
	}
	switch p.Code {
	case api.ProblemJobFailing: // a volume's new owner takes its jobs over
		return undecided || named && silent && len(p.Volumes) == 0
	case api.ProblemStandbyBehind: // a node that is down keeps its share of the followed volumes
		return undecided || named && silent && len(p.Nodes) == 1
	}
	return undecided // any node may have taken the work over
}

func ownerCannotTell(in *Input, s *api.VolumeSummary, p *api.Problem) bool {
	state := cache.State(s.State)
	absent := s.Stale || state == cache.StateOpening || state == cache.StateStandby || state == cache.StateLocked
	outage := s.BucketDownSince != nil
	switch p.Code {
	case api.ProblemBucketFull, api.ProblemLimitNear, api.ProblemPinFailed, api.ProblemRecoveryPointMissed:
		return absent
	case api.ProblemScheduleFailing: // a schedule runs on a locked volume too
		return absent && (s.Stale || state != cache.StateLocked)
	case api.ProblemBucketDamaged: // a new owner reads the known damage from the bucket
		return absent || outage
	case api.ProblemCollectionFailing, api.ProblemJobFailing:
		return absent || slices.ContainsFunc(in.Overview.Nodes, func(n api.NodeOverview) bool { return in.undecidedOn(n.ID, p.ID+":"+s.UUID) })
	case api.ProblemUploadsBehind: // unless it has become the symptom of another problem
		return absent || strings.HasSuffix(p.ID, ":failing") && stuck(s) && s.ContractMet && !outage && s.BucketFullSince == nil
	case api.ProblemMirrorBehind, api.ProblemMirrorDiverged:
		return absent || state != cache.StateFenced && slices.ContainsFunc(s.Mirrors, func(m api.VolumeMirror) bool {
			compared := m.State == api.MirrorCurrent || m.State == api.MirrorDiverged || m.State == api.MirrorUnmirrored || m.Watermark.LSN > 0
			return p.ID == string(p.Code)+":"+m.Name && (!compared || outage && m.State == api.MirrorFailing)
		})
	}
	return false
}
