package health

import (
	"cmp"
	"fmt"

	"github.com/isergate/isergate/gateway/api"
)

// slowNode reports a node that is up and that the leader has found slow.
func (e *evaluation) slowNode(n *api.NodeOverview) {
	if n.Status == nil || n.Status.Slow == "" || e.down[n.ID] != nil {
		return
	}
	f, _ := e.problem(api.ProblemNodeSlow, n.ID)
	f.on(n.ID).Command = "isergate cluster status"
	f.Next = "Check its journal disk and its network, and stop no other node. It returns to service by itself once it is fast again."
	f.summarize = func(volumes string) string {
		text := fmt.Sprintf("Node %s is slow: %s.", e.name(n.ID), n.Status.Slow)
		if len(f.Volumes) > 0 {
			text += " Writes do not wait for it, which leaves fewer copies of " + volumes + "."
		}
		return text
	}
}

// unfitAdvice has the next step for each cause that no other problem reports.
var unfitAdvice = map[string]string{
	api.UnfitLinks:  "Give its interface and every switch port on the way the same MTU as its peers, and stop no other node.",
	api.UnfitBucket: "Check this node's route, firewall, resolver and credentials. The store works for its peers.",
}

func unfitProblem(node, cause string) string {
	return fmt.Sprintf("%s:%s-%s", api.ProblemNodeImpaired, cause, node)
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
	f.on(n.ID).Title, f.Bucket = "Node cannot serve", n.Unfit.Name
	f.Next, f.Command = next+` Run "isergate doctor" on it. It returns to service by itself.`, "isergate doctor"
	f.summarize = func(volumes string) string {
		text := fmt.Sprintf("Node %s cannot serve: %s.", e.name(n.ID), n.Unfit.Reason)
		switch {
		case f.Severity == api.SeverityCritical:
			return text + " No other node has taken over " + volumes + ", so uploads and uncached reads wait."
		case len(f.Volumes) > 0:
			return text + " Writes do not wait for it, which leaves fewer copies of " + volumes + "."
		}
		return text + " Its peers take over its volumes."
	}
}

// avoided returns the problem of a node that writes do not wait for, or nil.
func (e *evaluation) avoided(node string) *finding {
	return cmp.Or(e.found[string(api.ProblemNodeSlow)+":"+node], e.found[unfitProblem(node, api.UnfitLinks)])
}

// withoutBucket returns the problem of a node that cannot use a bucket which its peers can, or nil.
func (e *evaluation) withoutBucket(node, url string) *finding {
	if f := e.found[unfitProblem(node, api.UnfitBucket)]; f != nil && f.Bucket == url {
		return f
	}
	return nil
}
