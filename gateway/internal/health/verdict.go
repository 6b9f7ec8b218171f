package health

import (
	"fmt"
	"slices"

	"github.com/isergate/isergate/gateway/api"
)

// slowNode reports a node that holds its lease and that the leader has found slow.
func (e *evaluation) slowNode(n *api.NodeOverview) {
	var reason string
	switch {
	case n.Status != nil && e.down[n.ID] == nil:
		reason = n.Status.Slow
	case n.Alive && n.Unfit != nil && n.Unfit.Cause == api.UnfitSpeed: // it may be too slow to answer
		reason = n.Unfit.Reason
	}
	if reason == "" {
		return
	}
	f, _ := e.problem(api.ProblemNodeSlow, n.ID)
	f.on(n.ID).Command = "isergate status"
	f.Next = "Check its CPU load, its disks and its network (cable, switch port and error counters), and stop no other node. " +
		"It returns to service by itself once it has stayed fast for a while, which is longer after each relapse."
	f.summarize = func(volumes string) string {
		text := fmt.Sprintf("Node %s is slow: %s.", e.name(n.ID), reason)
		if len(f.Volumes) > 0 {
			text += " Writes do not wait for it, which leaves fewer copies of " + volumes + "."
		}
		return text
	}
}

const mtuAdvice = "Give the nodes' interfaces, and every switch port between them, the same MTU."

// unfitAdvice has the next step for each cause that no other problem reports.
var unfitAdvice = map[string]string{
	api.UnfitLinks:  mtuAdvice + " Hosts may be unable to use this node's portals.",
	api.UnfitBucket: "Check that node's route, firewall, resolver and credentials. The store works for its peers.",
}

// unfitNode reports a node that is up, but whose bucket or links the leader has found faulty.
func (e *evaluation) unfitNode(n *api.NodeOverview) {
	if n.Unfit == nil || e.down[n.ID] != nil {
		return
	}
	next, ok := unfitAdvice[n.Unfit.Cause]
	if !ok {
		return
	}
	f, _ := e.problem(api.ProblemNodeImpaired, n.Unfit.Cause+"-"+n.ID)
	f.on(n.ID).Bucket = n.Unfit.Name
	f.Next, f.Command = next+" It returns to service by itself.", "isergate doctor"
	f.summarize = func(volumes string) string {
		text := fmt.Sprintf("Node %s cannot serve: %s.", e.name(n.ID), n.Unfit.Reason)
		if len(f.Volumes) > 0 {
			return text + " No other node has taken over " + volumes + ", so uploads and uncached reads wait."
		}
		return text + " Its peers take over its volumes."
	}
}

// narrowLinks reports the links that drop large packets, unless one of their ends has the blame.
func (e *evaluation) narrowLinks(n *api.NodeOverview) {
	if n.Status == nil {
		return
	}
	for _, peer := range n.Status.NarrowLinks {
		if slices.ContainsFunc(e.Overview.Nodes, func(x api.NodeOverview) bool {
			isEnd := x.ID == n.ID || x.ID == peer
			return isEnd && x.Unfit != nil && x.Unfit.Cause == api.UnfitLinks
		}) {
			continue
		}
		f, _ := e.problem(api.ProblemNodeImpaired, api.UnfitLinks)
		f.on(n.ID).on(peer)
		f.Next, f.Command = mtuAdvice, "isergate doctor"
		f.summarize = func(string) string {
			return fmt.Sprintf("Links between %s drop large packets, so they use small ones, which is slower.", e.names(f.Nodes))
		}
	}
}

// withoutBucket returns the problem of a node that cannot use a bucket which its peers can, or nil.
func (e *evaluation) withoutBucket(node, url string) *finding {
	if f := e.found[fmt.Sprintf("%s:%s-%s", api.ProblemNodeImpaired, api.UnfitBucket, node)]; f != nil && f.Bucket == url {
		return f
	}
	return nil
}
