package admin

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/buckets"
)

// keepFinished is how long an operation stays listed after it ends.
const keepFinished = time.Minute

// operations tracks the long requests of this node.
type operations struct {
	mu  sync.Mutex // guards all and its elements
	all []*operation
}

type operation struct {
	api.Operation
	done func() int64 // bytes so far
}

// start lists an operation until a while after finish is called.
func (o *operations) start(what api.Operation, done func() int64) (finish func(error)) {
	return o.track(&operation{what, done})
}

// startPhased starts an operation that reports its own progress, which restarts with each phase.
func (o *operations) startPhased(kind string, v *catalog.Volume) (report func(phase string, done, total int64), finish func(error)) {
	op := &operation{Operation: api.Operation{Kind: kind, Volume: v.Name, VolumeUUID: v.ID.String()}}
	op.done = func() int64 { return op.Done }
	return func(phase string, done, total int64) {
		o.mu.Lock()
		defer o.mu.Unlock()
		op.Phase, op.Done, op.Total = phase, done, total
	}, o.track(op)
}

// startCounting starts an operation that reports its own progress in a unit other than bytes.
func (o *operations) startCounting(kind, unit string) (report func(done, total int), finish func(error)) {
	op := &operation{Operation: api.Operation{Kind: kind, Unit: unit}}
	op.done = func() int64 { return op.Done }
	return func(done, total int) {
		o.mu.Lock()
		defer o.mu.Unlock()
		op.Done, op.Total = int64(done), int64(total)
	}, o.track(op)
}

func (o *operations) track(op *operation) (finish func(error)) {
	op.ID, op.State, op.Unit, op.Started = uuid.NewString(), "running", cmp.Or(op.Unit, "bytes"), new(time.Now().UTC())
	o.mu.Lock()
	defer o.mu.Unlock()
	o.all = append(slices.DeleteFunc(o.all, (*operation).expired), op)
	return func(err error) {
		o.mu.Lock()
		defer o.mu.Unlock()
		op.Phase, op.Done, op.Finished = "", op.done(), new(time.Now().UTC())
		if err != nil {
			op.State, op.Error = "failed", err.Error()
		} else {
			op.State, op.Done = "done", max(op.Done, op.Total)
		}
	}
}

// startReading starts an operation whose progress is the bytes read from buckets with the context.
func (o *operations) startReading(ctx context.Context, kind string, v *catalog.Volume) (_ context.Context, finish func(error)) {
	var read atomic.Int64
	return buckets.CountReads(ctx, &read), o.start(api.Operation{Kind: kind, Volume: v.Name, VolumeUUID: v.ID.String()}, read.Load)
}

func (op *operation) expired() bool {
	return op.Finished != nil && time.Since(*op.Finished) > keepFinished
}

func (o *operations) list() (out []api.Operation) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.all = slices.DeleteFunc(o.all, (*operation).expired)
	for _, op := range o.all {
		if op.Finished == nil {
			op.Done = max(op.Done, op.done())
		}
		out = append(out, op.Operation)
	}
	return out
}

func prefetches(volumes []api.Volume) (out []api.Operation) {
	for _, v := range volumes {
		p := v.Cache.Prefetch
		if p == nil || !p.Running && time.Since(p.Finished) > keepFinished {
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

func (a *Service) dirtyBytes() (sum int64) {
	for _, v := range a.opt.Volumes.All() {
		sum += v.Status().DirtyBytes
	}
	return sum
}

// Operations implements api.OverviewService.
func (a *Service) Operations(ctx context.Context) (api.Gathered[api.Operation], error) {
	o := a.buildOverview(ctx) // not cached: the caller may have just started one
	out := api.Gathered[api.Operation]{Items: o.Operations, Unreachable: []api.UnreachableNode{}}
	for _, n := range o.Nodes {
		if !n.Reachable {
			out.Unreachable = append(out.Unreachable, api.UnreachableNode{Node: n.ID, Error: n.Error})
		}
	}
	return out, nil
}
