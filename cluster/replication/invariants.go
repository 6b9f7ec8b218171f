package replication

import (
	"slices"

	"github.com/isergate/isergate/internal/invariants"
)

// assertState checks the watermarks and proposals before the driver acts on them.
func (n *Node) assertState() {
	if !invariants.Enabled || n.out.Halted != nil {
		return
	}
	log := &n.state.Log
	invariants.Ordered("R6: released <= committed <= last LSN", log.base, n.committed, log.End())
	invariants.Ordered("R10: synced <= last LSN", n.synced, log.End())
	o := n.owner
	if o == nil {
		return
	}
	invariants.Equal("R3: an owner's epoch is the promised one", o.epoch, n.state.Promised)
	invariants.Ordered("R2: committed in this epoch <= synced by the owner", o.news.commit, n.synced)
	for i := range o.peers {
		if p := &o.peers[i]; p.streaming {
			invariants.Ordered("R5: synced by a replica <= sent to it <= last LSN", p.acked, p.sent, log.End())
		}
	}
	if c := n.out.Change; c != nil && c.InSync != nil {
		invariants.True("R1: a proposed in-sync set contains its owner", slices.ContainsFunc(c.InSync, func(m Member) bool { return m.Node == n.id }))
	}
}
