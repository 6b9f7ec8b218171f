package view

import (
	"cmp"
	"fmt"
	"io"

	"github.com/isergate/isergate/gateway/api"
)

func ShortID(node string) string { return fmt.Sprintf("%.8s", node) }

// Condition is the state of a node, in the words that every list uses.
func Condition(n api.ClusterNode) string {
	switch {
	case n.DownSince != nil:
		return n.Condition + " since " + When(n.DownSince)
	case n.Condition == "" && !n.Alive: // an older release does not say
		return api.NodeDown
	case n.Unfit != nil:
		return fmt.Sprintf("%s (unfit: %s)", n.Condition, n.Unfit.Cause)
	}
	return cmp.Or(n.Condition, n.State)
}

// Serves is the number of volumes that a node serves. A node that is out of service may still own some.
func Serves(n api.ClusterNode) any {
	switch n.Condition {
	case api.NodeNoQuorum:
		return 0
	case api.NodeDown, api.NodeUnknown:
		return "-"
	}
	return n.Owns - n.OwnsTrash
}

// NodeName marks the node that was asked.
func NodeName(n api.ClusterNode) string {
	if n.Self {
		return cmp.Or(n.Name, ShortID(n.ID)) + " *"
	}
	return cmp.Or(n.Name, ShortID(n.ID))
}

func PrintNodes(w io.Writer, nodes []api.NodeOverview, survives *api.ClusterSurvival) {
	Row(w, "NODE", "ADDRESS", "STATE", "VERSION", "SERVES", "DIRTY", "SESSIONS")
	for _, n := range nodes {
		if s := n.Status; s == nil {
			Row(w, NodeName(n.ClusterNode), n.Address, Condition(n.ClusterNode), "-", Serves(n.ClusterNode), "-", "-")
		} else {
			Row(w, NodeName(n.ClusterNode), Dash(n.Address), Condition(n.ClusterNode), s.Version, Serves(n.ClusterNode), Size(s.DirtyBytes), s.Sessions)
		}
	}
	if survives != nil {
		fmt.Fprintln(w, survives.Text)
	}
}

func ProgressOf(op api.Operation) string {
	switch {
	case op.Unit != "bytes":
		return fmt.Sprintf("%d of %d %s", op.Done, op.Total, op.Unit)
	case op.Total == 0:
		return Size(op.Done)
	}
	return fmt.Sprintf("%s of %s (%d%%)", Size(op.Done), Size(op.Total), 100*op.Done/op.Total)
}
