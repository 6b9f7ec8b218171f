package member

import (
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// online reports whether a node holds a lease.
func online(s *meta.State, node uuid.UUID) bool {
	l := s.Lease(node)
	return l != nil && !l.Expired
}

func inSync(c *meta.Configuration, node uuid.UUID) bool {
	return slices.ContainsFunc(c.InSync, func(m meta.Member) bool { return m.Node == node })
}

// holds reports whether a node has a replica of a volume, or is to get one.
func holds(s *meta.State, volume, node uuid.UUID) bool {
	c, d := s.Configuration(volume), s.Volume(volume)
	return c != nil && d != nil && (slices.Contains(c.Replicas, node) || slices.Contains(d.Placement, node))
}

// spares reports whether the cluster can do without a node's replica: it is out of sync, and
// another node serves the volume.
func spares(s *meta.State, volume, node uuid.UUID) bool {
	c := s.Configuration(volume)
	return c != nil && !inSync(c, node) && online(s, c.Owner)
}

// takenFrom says who has served a volume until now, and why that has ended. A lease ends without a word from the node, or by its own word, if it could not hand over before it stopped.
func takenFrom(s *meta.State, was uuid.UUID) (severity, text string) {
	severity, why, address := "info", "which has handed it over", "an unknown address"
	if l := s.Lease(was); l == nil || l.Expired {
		severity, why = "warning", "whose lease has expired"
	}
	if x := s.Node(was); x != nil {
		address = x.Address
		if x.State == meta.Draining && severity == "info" {
			why = "which is draining"
		}
	}
	return severity, fmt.Sprintf("%s at %s, %s", was, address, why)
}

// copiesWanted returns how many nodes shall hold a volume. Nodes that are about to join count too.
func copiesWanted(s *meta.State, d *meta.Volume) int {
	if d.Copies != 0 {
		return d.Copies
	}
	wanted := 0
	for _, node := range s.Nodes {
		if node.State == meta.Up || node.State == meta.Joining {
			wanted = min(wanted+1, meta.DefaultCopies)
		}
	}
	return wanted
}
