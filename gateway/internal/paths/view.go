// Package paths is the one definition of a host's paths: which servers it is logged in to, which it
// lacks, which use the wrong transport, and whose loss would cut it off from its disks.
//
// A path belongs to an initiator and a target, because a host with several targets logs in to each.
// Targets without LUNs are ignored. A node that does not report its sessions proves neither that a
// path exists nor that it is missing.
package paths

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/units"
)

// View is the paths of all hosts at one moment. It is not modified after New and FindLosses.
type View struct {
	servers []*server // sorted by name
	links   []*link   // sorted by host and target
	losses  []Loss
	names   map[string]string          // of the hosts, by initiator
	targets map[string]*catalog.Target // those with LUNs
}

// server is a member that is not a witness.
type server struct {
	api.ClusterNode
	logins *api.Logins // nil if it is down, or has not reported them
}

// dependable reports whether a host can rely on the server while another one stops.
func (s *server) dependable() bool {
	badLinks := s.Unfit != nil && s.Unfit.Cause == api.UnfitLinks
	return s.logins != nil && s.State == api.NodeUp && s.MaintenanceUntil == nil && !badLinks
}

// link is a host's use of a target.
type link struct {
	pair
	host     string // the name, or else the initiator name
	named    bool
	expected bool // the host should be logged in
	attached bool // the target is the host's own
	lost     bool // it is among the losses
	scoped   bool // a driver logs in to the target, and the host's script leaves it alone
	at       map[*server]api.Login
	sessions []*server

	stated string // the transport, or ""
	// iserSeconds is the age of the host's oldest iSER path to any target, and usesISER says that it has one.
	usesISER    bool
	iserSeconds float64
}

// scripted reports whether "host connect" can set up the link.
func (l *link) scripted() bool { return l.named && l.attached && !l.scoped }

// New returns the view of a site. logins has an entry, by node ID, for each node that has reported.
func New(state *catalog.State, nodes []api.ClusterNode, logins map[string]*api.Logins) *View {
	v := new(View)
	for _, n := range nodes {
		if n.Witness {
			continue
		}
		s := &server{ClusterNode: n}
		if n.Alive {
			s.logins = logins[n.ID]
		}
		v.servers = append(v.servers, s)
	}
	slices.SortFunc(v.servers, func(a, b *server) int { return cmp.Compare(a.Name, b.Name) })

	names, targets := map[string]string{}, map[string]*catalog.Target{}
	v.names, v.targets = names, targets
	for _, h := range state.Hosts {
		names[h.Initiator] = h.Name
	}
	for i := range state.Targets {
		if t := &state.Targets[i]; len(t.LUNs) > 0 {
			targets[t.Name] = t
		}
	}
	links, stated := map[pair]*link{}, statedTransports(state)
	linkOf := func(p pair) *link {
		if links[p] == nil {
			name := names[p.initiator]
			links[p] = &link{
				pair: p, host: cmp.Or(name, p.initiator), named: name != "", attached: targets[p.target].Host == p.initiator,
				scoped: targets[p.target].Scope != "", stated: stated(p), at: map[*server]api.Login{},
			}
			v.links = append(v.links, links[p])
		}
		return links[p]
	}

	for p := range grants(state) {
		linkOf(p).expected = true
	}
	connected := map[string]bool{}
	for _, s := range v.servers {
		if s.logins == nil {
			continue
		}
		for _, login := range s.logins.Hosts {
			if targets[login.Target] == nil {
				continue
			}
			l := linkOf(pair{login.Initiator, login.Target})
			if l.at[s] = login; !login.Absent {
				l.sessions, connected[l.initiator] = append(l.sessions, s), true
			}
		}
	}
	for _, l := range v.links {
		if !l.attached && connected[l.initiator] { // an ACL entry allows a login, and does not ask for one
			l.expected = false
		}
	}
	v.findISERHosts()
	slices.SortFunc(v.links, func(a, b *link) int { return cmp.Or(cmp.Compare(a.host, b.host), cmp.Compare(a.target, b.target)) })
	return v
}

// HostPaths returns the paths of each initiator that has disks, with an entry for each server.
func (v *View) HostPaths() map[string][]api.HostPath {
	used := map[string][]*link{}
	for _, l := range v.links {
		if len(l.sessions) > 0 || l.expected {
			used[l.initiator] = append(used[l.initiator], l)
		}
	}
	all := make(map[string][]api.HostPath, len(used))
	for initiator, links := range used {
		for _, s := range v.servers {
			p := api.HostPath{Node: s.ID, NodeName: s.Name, State: api.PathUp}
			if s.logins == nil {
				p.State = api.PathNodeDown
			} else if slices.ContainsFunc(links, func(l *link) bool { return !slices.Contains(l.sessions, s) }) {
				p.State = api.PathMissing
			}
			for _, l := range links {
				p.Transport = joinTransports(p.Transport, l.at[s].Transport)
				p.WrongTransport = p.WrongTransport || l.wrongAt(s)
			}
			all[initiator] = append(all[initiator], p)
		}
	}
	return all
}

// quote returns a host's name for a message. An initiator chooses its own name, so an unusual one is
// quoted.
func quote(host string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.:_-"
	if strings.Trim(host, plain) != "" {
		return strconv.Quote(host)
	}
	return host
}

// HostNames returns a phrase of bounded length, such as "hosts db1 and db2".
func HostNames(hosts []string) string {
	quoted := make([]string, len(hosts))
	for i, h := range hosts {
		quoted[i] = quote(h)
	}
	return units.Names("host", quoted)
}

func ids(servers []*server) (all []string) {
	for _, s := range servers {
		all = append(all, s.ID)
	}
	return all
}

func nodeNames(servers []*server) string {
	var names []string
	for _, s := range servers {
		names = append(names, s.Name)
	}
	return units.Names("node", names)
}

// group is the hosts that have something in common with the same nodes.
type group struct {
	nodes string // a phrase
	hosts []string
}

// addTo adds a host to the group of some nodes. The hosts must come in order.
func addTo(groups []group, nodes, host string) []group {
	i := slices.IndexFunc(groups, func(g group) bool { return g.nodes == nodes })
	if i < 0 {
		return append(groups, group{nodes, []string{host}})
	}
	groups[i].hosts = appendOnce(groups[i].hosts, host)
	return groups
}

// appendOnce appends to a sorted list, unless the name is its last element.
func appendOnce(sorted []string, name string) []string {
	if len(sorted) > 0 && sorted[len(sorted)-1] == name {
		return sorted
	}
	return append(sorted, name)
}

// verb returns the form that agrees with a list of hosts.
func verb(hosts []string, singular, plural string) string {
	if len(hosts) == 1 {
		return singular
	}
	return plural
}
