package health

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/procedure"
)

// restartGrace is how long a setting that guards access or data may wait for a restart without a warning.
const restartGrace = time.Hour

// pendingRestarts opens one problem for all nodes that need a restart. It stays a notice during a
// rolling restart, so that "status --check" lets that go on.
func (e *evaluation) pendingRestarts() (keys []string) {
	var nodes, details []string
	overdue := false
	for _, n := range e.Overview.Nodes {
		if c := e.Conditions[n.ID]; c != nil && c.Restart != nil {
			nodes, keys = append(nodes, n.ID), append(keys, c.Restart.Keys...)
			details = append(details, e.names([]string{n.ID})+": "+strings.Join(c.Restart.Keys, ", "))
			serious := slices.ContainsFunc(c.Restart.Keys, func(key string) bool { return SiteSettings[key] })
			overdue = overdue || serious && c.Restart.AgeSeconds > restartGrace.Seconds()
		}
	}
	if nodes == nil {
		return nil
	}
	f, _ := e.problem(api.ProblemRestartPending, "")
	for _, node := range nodes {
		f.on(node)
	}
	slices.Sort(keys)
	keys = slices.Compact(keys)
	f.Summary, f.Detail = "A restart of "+e.names(nodes)+" is needed to apply "+strings.Join(keys, ", ")+".", strings.Join(details, "; ")
	f.Next, f.Command = e.restartStep(nodes)
	if !overdue || e.restarting() {
		f.Severity = api.SeverityNotice
	}
	return keys
}

// restartStep advises the restart of the first of some nodes that the cluster can spare.
func (e *evaluation) restartStep(nodes []string) (next, command string) {
	switch {
	case len(e.Overview.Nodes) == 1:
		return "Restart the node, which interrupts its hosts.", procedure.RestartAlone
	case len(e.Overview.Nodes) < procedure.SmallestRedundant:
		return "A restart would interrupt the hosts, because the cluster cannot spare a node. Add a third node first.", "isergate cluster list"
	}
	spared := slices.DeleteFunc(slices.Clone(nodes), func(id string) bool { return !e.canSpare(id) })
	if len(spared) == 0 {
		return holdRestarts, procedure.Wait
	}
	first := slices.MinFunc(spared, func(a, b string) int { return cmp.Compare(e.name(a), e.name(b)) })
	for _, n := range e.Overview.Nodes {
		if n.MaintenanceUntil != nil && slices.Contains(spared, n.ID) { // its restart has begun
			first = n.ID
		}
	}
	return "Take one node at a time, and begin on node " + e.name(first) + ".", procedure.Restart(e.name(first))
}

// canSpare reports whether the quorum and every volume would outlast the stop of a node.
func (e *evaluation) canSpare(node string) bool {
	s := e.Overview.Survives
	if s == nil {
		return false
	}
	unnoticed := slices.ContainsFunc(e.Overview.Nodes, func(n api.NodeOverview) bool { // by Survives
		return n.ID != node && n.Alive && slices.Contains(e.absent(), n.ID)
	})
	return e.spareNodes() > 0 || !unnoticed && !slices.Contains(s.CriticalNodes, node)
}

// The sentences that guardRestarts adds.
const (
	holdRestarts  = "Stop no node now: the cluster cannot spare one until its nodes and copies are back."
	inMaintenance = `Stop a node only after "isergate cluster maintain NODE" has succeeded.`
)

// stopsNode matches advice to stop or restart a gateway. It goes by the text, so that it also covers
// new advice, and the records of older releases.
var stopsNode = regexp.MustCompile(`(^|\. |, |and |[Tt]hen |you )([Rr]estart|stop (it|the gateway))\b|systemctl restart`)

func advisesRestart(p *api.Problem) bool {
	return p.Code == api.ProblemRestartPending || stopsNode.MatchString(p.Next)
}

// guardRestarts completes all advice to stop a cluster member, so that none costs the quorum.
func guardRestarts(in Input, problems []api.Problem) {
	e := evaluation{Input: in}
	if len(in.Overview.Nodes) < procedure.SmallestRedundant {
		return
	}
	for i := range problems {
		p := &problems[i]
		if p.Code == api.ProblemRestartPending || !advisesRestart(p) { // see restartStep
			continue
		}
		next := strings.TrimSuffix(strings.TrimPrefix(p.Next, holdRestarts+" "), " "+inMaintenance) // of a record
		p.Next = next + " " + inMaintenance
		if e.spareNodes() == 0 && !slices.ContainsFunc(p.Nodes, e.canSpare) {
			p.Next = holdRestarts + " " + p.Next
		}
	}
}

// restarting reports whether a rolling restart may be in progress.
func (e *evaluation) restarting() bool {
	return slices.ContainsFunc(e.Overview.Nodes, func(n api.NodeOverview) bool {
		return n.Status != nil && e.Overview.Time.Sub(n.Status.Started) < rollingChange
	})
}
