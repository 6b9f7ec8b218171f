package health

import (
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
