package paths

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/isergate/isergate/gateway/api"
)

// working returns the servers on which the host can rely: it has sent a command there, and they are
// not about to stop.
func (l *link) working() []*server {
	return slices.DeleteFunc(slices.Clone(l.sessions), func(s *server) bool { return !s.dependable() || l.at[s].Unused })
}

// DescribeNode adds to a member's description what stopping it would do to the hosts.
func (v *View) DescribeNode(n *api.ClusterNode) {
	i := slices.IndexFunc(v.servers, func(s *server) bool { return s.ID == n.ID })
	if i < 0 || !n.Alive {
		return
	}
	self := v.servers[i]
	for _, l := range v.links {
		if slices.Contains(l.sessions, self) && !slices.ContainsFunc(l.working(), func(s *server) bool { return s != self }) {
			n.CutsOff = appendOnce(n.CutsOff, l.host)
		}
	}
	switch {
	case self.logins == nil:
		n.PathsPending = "it does not report its sessions, so hosts may depend on it"
	case n.CutsOff != nil:
		n.PathsPending = fmt.Sprintf("%s %s no working path through another node", HostNames(n.CutsOff), verb(n.CutsOff, "has", "have"))
	}
	if n.MaintenanceUntil != nil {
		n.MaintenancePending = cmp.Or(n.MaintenancePending, n.PathsPending)
	}
}

// Qualify adds the hosts that would not survive a failure that the volumes survive. It leaves out a
// host with a working path through every running server, because no login would help it.
func (v *View) Qualify(s *api.ClusterSurvival) {
	if s == nil {
		return
	}
	running := 0
	for _, x := range v.servers {
		if x.logins != nil {
			running++
		}
	}
	var groups []group
	for _, l := range v.links {
		needed := l.working()
		if len(needed) == 0 {
			needed = l.sessions
		}
		if len(needed) == 0 || len(needed) == running {
			continue
		}
		zone := needed[0].Zone
		oneZone := !slices.ContainsFunc(needed, func(x *server) bool { return x.Zone != zone })
		if len(needed) <= max(1, s.NodeFailures) || oneZone && slices.Contains(s.Zones, zone) {
			s.HostsAtRisk = append(s.HostsAtRisk, api.HostAtRisk{Host: l.host, Target: l.target, Nodes: ids(needed)})
			groups = addTo(groups, nodeNames(needed), l.host)
		}
	}
	for _, g := range groups {
		s.Text += fmt.Sprintf(" The loss of %s would cut off %s.", g.nodes, HostNames(g.hosts))
	}
}
