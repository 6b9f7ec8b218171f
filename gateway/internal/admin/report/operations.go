package report

import (
	"context"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/fleet"
)

func prefetches(volumes []api.Volume) (out []api.Operation) {
	for _, v := range volumes {
		p := v.Cache.Prefetch
		if p == nil || !p.Running && time.Since(p.Finished) > fleet.KeepFinished {
			continue
		}
		op := api.Operation{
			ID: "prefetch-" + v.UUID, Kind: "prefetch", Volume: v.Name, VolumeUUID: v.UUID, State: "running",
			Done: p.DoneBytes, Total: p.TotalBytes, Unit: "bytes", Error: p.Error,
		}
		if !p.Running {
			op.State, op.Finished = "done", new(p.Finished.UTC())
			if p.Error != "" {
				op.State = "failed"
			}
		}
		out = append(out, op)
	}
	return out
}

// nodeDrain counts the volumes that a draining node does not hold. It follows from committed state,
// so every node reports the same, even if the draining one is down.
func nodeDrain(node api.ClusterNode, volumes int) api.Operation {
	op := api.Operation{
		ID: node.ID + "/drain", Kind: "node_drain", Node: node.ID, State: "running",
		Done: int64(max(0, volumes-node.Copies)), Total: int64(volumes), Unit: "volumes",
	}
	if node.Copies == 0 {
		op.State = "done"
	}
	return op
}

// Operations implements api.OverviewService.
func (a *Service) Operations(ctx context.Context) (api.Gathered[api.Operation], error) {
	o := a.BuildOverview(ctx) // not cached: the caller may have just started one
	out := api.Gathered[api.Operation]{Items: o.Operations, Unreachable: []api.UnreachableNode{}}
	for _, n := range o.Nodes {
		if !n.Reachable {
			out.Unreachable = append(out.Unreachable, api.UnreachableNode{Node: n.ID, Error: n.Error})
		}
	}
	return out, nil
}
