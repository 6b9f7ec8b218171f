package health

import (
	"slices"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

// Readiness says what a restart or a replacement still waits for. It reads the nodes' reports and
// not the problems, which have grace periods and turn into notices during maintenance.
func Readiness(in Input) *api.Readiness {
	e := evaluation{Input: in}
	pending := e.awaitedQuorum()
	if len(pending) == 0 { // otherwise the other answers may be outdated
		pending = slices.Concat(e.awaitedCopies(), e.awaitedPaths())
	}
	return &api.Readiness{Ready: len(pending) == 0, Pending: pending}
}

func (e *evaluation) self() *api.NodeOverview {
	if i := slices.IndexFunc(e.Overview.Nodes, func(n api.NodeOverview) bool { return n.Self }); i >= 0 {
		return &e.Overview.Nodes[i]
	}
	return new(api.NodeOverview)
}

// absent returns the IDs of the members that do not serve.
func (e *evaluation) absent() (ids []string) {
	for _, n := range e.Overview.Nodes {
		if !n.Alive || n.Status == nil || n.Status.Cluster != "" || n.Status.State != api.Serving {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

func (e *evaluation) awaitedQuorum() []string {
	own, absent := e.Conditions[e.self().ID], e.absent()
	switch {
	case own != nil && slices.ContainsFunc(own.Faults, func(f api.Fault) bool { return f.Type == notJoined }), e.joining():
		return []string{"this node has not joined its cluster"}
	case !e.Overview.Member:
		return nil
	case e.Cluster.Error != "" || e.Overview.Incomplete:
		return []string{"this node has no quorum"}
	case e.Overview.Survives == nil:
		return []string{"the leader or the voters are changing"}
	case e.Cluster.JoinPending != "":
		return []string{e.Cluster.JoinPending}
	case absent != nil && e.spareNodes() == 0:
		return []string{"the cluster needs " + e.names(absent) + " back"}
	}
	return nil
}

// spareNodes returns how many more nodes can stop. Survives still counts on an absent node until
// its lease expires.
func (e *evaluation) spareNodes() int {
	if e.Overview.Survives == nil {
		return 0
	}
	spare, absent := e.Overview.Survives.NodeFailures, e.absent()
	for _, n := range e.Overview.Nodes {
		if n.Alive && slices.Contains(absent, n.ID) {
			spare--
		}
	}
	return max(spare, 0)
}

// awaitedCopies takes the owner's word for each volume. Other nodes see only the in-sync set, which
// a restarted replica may be about to leave.
func (e *evaluation) awaitedCopies() (pending []string) {
	var unserved, short []string
	for _, s := range e.Overview.Volumes {
		switch state := cache.State(s.State); {
		case s.State == "deleting", s.State == "importing", state == cache.StateFenced: // no host of this site uses it
		case s.Stale, state != cache.StateAvailable && state != cache.StateDegraded:
			unserved = append(unserved, s.Name)
		case s.ReplicasInSync < s.Replicas || s.ReplicasLagging > 0:
			short = append(short, s.Name)
		}
	}
	if unserved != nil {
		pending = append(pending, "no node serves "+units.Names("volume", unserved))
	}
	if short != nil {
		pending = append(pending, "not all copies of "+units.Names("volume", short)+" are in sync")
	}
	return pending
}

func (e *evaluation) awaitedPaths() []string {
	if e.Paths == nil {
		return nil
	}
	return e.Paths.Awaited()
}
