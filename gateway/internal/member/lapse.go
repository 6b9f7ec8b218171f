package member

import (
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster"
)

// reportLapse raises the event for a time in which this node, or the whole site, served no volumes.
func (o *Options) reportLapse(l cluster.Lapse) {
	when := fmt.Sprintf("for %v, until %s", l.Length.Round(100*time.Millisecond), l.Ended.UTC().Format(time.DateTime+" UTC"))
	kind, text := "lease_lapsed", "this node stopped serving "+when+": "
	switch l.Scope {
	case cluster.LapseSite:
		kind, text = "site_outage", "the site had no quorum and served no volumes "+when+": "
		if l.Restarted {
			text += "this node was not running for some or all of that time; unless the stop was planned, check the nodes' power and logs"
		} else {
			text += "check whether nodes were down or paused, and then their disks and the network between them"
		}
	case cluster.LapseNode:
		text += "its lease lapsed while another node kept its own; check this node's network, disks and CPU load"
	default:
		text += "its lease lapsed, because it was cut off or the cluster had no quorum; check the other nodes' logs"
	}
	o.Events.Emit("warning", kind, uuid.Nil, text)
}
