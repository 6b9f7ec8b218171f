package replication

import "slices"

// Member is a node of an in-sync set, with the incarnation under which it was admitted.
type Member struct {
	Node        NodeID
	Incarnation Incarnation
}

// Config is a configuration of a volume. The cluster has one newest configuration; each change makes it anew from the one before, by compare-and-set, and
// raises its version. Slices are never written to.
type Config struct {
	Version  uint64
	Epoch    Epoch
	Owner    NodeID   // of the epoch; in sync
	InSync   []Member // hold every record that is committed: at least a majority of Replicas
	Replicas []NodeID // the replica set
	Whole    bool     // the owner was handed all acknowledged writes, also those below quorum
}

// Change is a proposal for the configuration that follows Version: another in-sync set, from the owner; or the next epoch, with Owner as its owner and the
// same in-sync set, from a node that is named as the owner and does not serve. If the newest configuration has another version, a change has no effect, however often it comes.
type Change struct {
	Version uint64
	InSync  []Member // nil: the next epoch
	Owner   NodeID
	Whole   bool // for Config.Whole of the next epoch
}

// majority is how many of n replicas are more than half of them.
func majority(n int) int { return n/2 + 1 }

// mayOwn reports whether a node that holds inc may begin epochs of the volume: it is in sync, with what it was admitted with.
func (c *Config) mayOwn(n NodeID, inc Incarnation) bool {
	return slices.Contains(c.InSync, Member{n, inc})
}
