package replicator

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/replication"
)

// view is a lease of this node, and a cluster state that was read after it. Volumes share it, so
// that a renewal need not visit them.
type view struct {
	lease cluster.Lease
	state *meta.State
}

// leaseOf returns the lease of a view, or the node's current one if that ends sooner. The node may
// have given time back, and Replicator.run may not have noticed yet.
func (r *Replicator) leaseOf(w *view, now time.Time) cluster.Lease {
	if current := r.cluster.Lease(); current != w.lease && current.Left(now) < w.lease.Left(now) {
		return current
	}
	return w.lease
}

// epochOf returns the epoch in which this node owns a volume, or 0.
func (w *view) epochOf(v *Volume) uint64 {
	if c := w.state.Configuration(v.id); c != nil && c.Owner == v.r.self {
		return c.Epoch
	}
	return 0
}

// awake lists the volumes that the next beat visits.
type awake struct {
	mu      sync.Mutex // guards volumes; no other lock is taken under it
	volumes []*Volume
}

// Wake has the volume visited within a tenth of AskAgain. It does not wait for the volume's lock.
func (v *Volume) Wake() {
	if v.awake.Load() || v.awake.Swap(true) {
		return
	}
	a := &v.r.awake
	a.mu.Lock()
	defer a.mu.Unlock()
	a.volumes = append(a.volumes, v)
}

func (a *awake) take() []*Volume {
	a.mu.Lock()
	defer a.mu.Unlock()
	taken := a.volumes
	a.volumes = nil
	for _, v := range taken {
		v.awake.Store(false)
	}
	return taken
}

// round is one pass of Replicator.run over the volumes that need it.
type round struct {
	view    // its state is nil until the node's first lease
	number  uint64
	peers   []*peer
	slow    []replication.NodeID
	silent  []uuid.UUID
	volumes []*Volume

	congestion congestion // outlasts the round

	takingOver bool // see Volume.takingOver; true if it is for any volume

	room  int               // for so many more volumes to be handed over
	owned map[uuid.UUID]int // volumes of each node; nil: not counted yet
}

// run looks after the volumes and connections, in one goroutine: ten times in AskAgain, and
// whenever something has changed. It visits all volumes only when a connection, a slow node or the
// node's lease has come or gone, or a node's record has changed.
func (r *Replicator) run() {
	beat := time.NewTicker(r.opt.Protocol.AskAgain / 10)
	defer beat.Stop()
	var x round
	var detected <-chan struct{}
	x.silent, detected = r.disconnectSilent()
	leased := false
	moving := 0            // volumes that are being handed over
	var takeover time.Time // when the one in progress began
	for {
		all, timers, before := false, true, x.view
		select {
		case <-r.ctx.Done():
			return
		case <-r.news:
			timers = moving > 0 || x.takingOver // both are counted over the volumes that are awake
		case <-beat.C:
			r.mu.RLock()
			for c := range r.conns {
				c.beat()
			}
			r.mu.RUnlock()
		case <-detected:
			x.silent, detected = r.disconnectSilent()
			all = true
		case <-r.kick:
			all = true
		}
		// A state from before the first lease may be one of long ago, which the log is just going through.
		if x.lease = r.cluster.Lease(); !x.lease.From.IsZero() {
			if x.state = r.cluster.State(); x.view != before {
				r.view.Store(new(x.view))
				r.reach(&x)
			}
		}
		if x.lease.Holds(time.Now()) != leased {
			leased, all = !leased, true
		}
		if slow := r.slowNodes(); !slices.Equal(slow, x.slow) {
			x.slow, all = slow, true
		}
		if before.state != nil && !meta.Same(before.state.Nodes, x.state.Nodes) {
			all = true // maintenance may have begun or ended, or a quorum may need more or fewer copies
		}
		if all = all || before.state == nil; all || timers || !slices.Equal(before.state.Leases, x.state.Leases) {
			x.add(r.awake.take()...)
		}
		r.choose(&x, before.state, all)
		x.room, x.owned = maxMoves-moving, nil
		if !x.takingOver {
			takeover = time.Now()
		}
		moving, x.takingOver = 0, false
		r.proposals.hold(true)
		for _, v := range x.volumes {
			if v.visit(&x) {
				moving++
			}
		}
		// The changes of a round are one batch, and so are those of a takeover, unless it stalls.
		r.proposals.hold(x.takingOver && time.Since(takeover) < r.opt.Protocol.AskAgain)
		clear(x.volumes)
		x.volumes, x.number = x.volumes[:0], x.number+1
	}
}

// add has the round visit volumes, each once.
func (x *round) add(volumes ...*Volume) {
	for _, v := range volumes {
		if v != nil && v.round <= x.number {
			v.round, x.volumes = x.number+1, append(x.volumes, v)
		}
	}
}

// choose adds all volumes to the round, or those that were opened or whose records have changed
// since the state before.
func (r *Replicator) choose(x *round, before *meta.State, all bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	x.add(r.opened...)
	r.opened = nil
	if all {
		for _, v := range r.volumes {
			x.add(v)
		}
		return
	}
	for was, is := range meta.Changes(before.Configurations, x.state.Configurations) {
		x.add(r.volumes[cmp.Or(is, was).Volume])
	}
	for was, is := range meta.Changes(before.Volumes, x.state.Volumes) {
		x.add(r.volumes[cmp.Or(is, was).ID])
	}
}
