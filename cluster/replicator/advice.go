package replicator

import (
	"bytes"
	"errors"
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/replication"
)

// adviser is a Cluster that passes on its leader's advice. Advice affects speed, never safety.
type adviser interface {
	Slow() map[uuid.UUID]string
	Successor(volume uuid.UUID) uuid.UUID
}

var _ adviser = (*cluster.Member)(nil)

// pacer is a Cluster that knows how slow its disks are.
type pacer interface{ Pace() cluster.Pace }

var _ pacer = (*cluster.Member)(nil)

func (r *Replicator) pace() cluster.Pace {
	if p, ok := r.cluster.(pacer); ok {
		return p.Pace()
	}
	return 0
}

// detector is a Cluster that knows which nodes are silent.
type detector interface {
	Silent() (nodes []uuid.UUID, changed <-chan struct{})
}

var _ detector = (*cluster.Member)(nil)

// disconnectSilent ends the connections with silent nodes. It returns those nodes, and a channel
// that is closed when they change.
func (r *Replicator) disconnectSilent() (silent []uuid.UUID, changed <-chan struct{}) {
	d, ok := r.cluster.(detector)
	if !ok {
		return nil, nil
	}
	silent, changed = d.Silent()
	r.mu.RLock()
	defer r.mu.RUnlock()
	for c := range r.conns {
		if slices.Contains(silent, c.peer) {
			c.end(errors.New("replicator: the peer is silent"))
		}
	}
	return silent, changed
}

// slowNodes returns the nodes to avoid, sorted.
func (r *Replicator) slowNodes() []replication.NodeID {
	a, ok := r.cluster.(adviser)
	if !ok || len(a.Slow()) == 0 {
		return nil
	}
	return nodes(slices.SortedFunc(maps.Keys(a.Slow()), func(a, b uuid.UUID) int { return bytes.Compare(a[:], b[:]) }))
}

// avoided returns the slow nodes that a volume can do without. It needs them all while another of
// its replicas is in maintenance, because that node is about to stop.
func (x *round) avoided(volume uuid.UUID) []replication.NodeID {
	if len(x.slow) == 0 || x.state == nil {
		return nil
	}
	stops := func(id uuid.UUID) bool {
		n := x.state.Node(id)
		return n != nil && n.InMaintenance() && !slices.Contains(x.slow, replication.NodeID(id))
	}
	if c := x.state.Configuration(volume); c != nil && slices.ContainsFunc(c.Replicas, stops) {
		return nil
	}
	return x.slow
}

// designated returns the replica that is kept warm to take a volume over, or zero.
func (r *Replicator) designated(s *meta.State, c *meta.Configuration) uuid.UUID {
	if a, ok := r.cluster.(adviser); ok {
		return a.Successor(c.Volume)
	}
	return s.DefaultSuccessor(c)
}
