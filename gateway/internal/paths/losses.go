package paths

import (
	"cmp"
	"slices"

	"github.com/google/uuid"
)

// Use says that a host has logged in to a target at a node, and has not logged out since.
type Use struct {
	Node, Target, Initiator string
	Silent                  bool // the node has stopped hearing from the host
}

// Loss is a Use that a failure has ended, while the host has no other session with the target.
type Loss struct {
	Use
	Host    string
	Volumes []uuid.UUID
	// Network means that the node is up, and no longer hears from the host. Otherwise the node is down.
	Network bool
}

// FindLosses adds to a new view which of the recorded uses are lost.
func (v *View) FindLosses(uses []Use) {
	servers, links := map[string]*server{}, map[pair]*link{}
	for _, s := range v.servers {
		servers[s.ID] = s
	}
	for _, l := range v.links {
		links[l.pair] = l
	}
	unknown := map[pair]bool{} // a server that is up has not said whether it still serves the host
	for _, u := range uses {
		if s := servers[u.Node]; s != nil && s.Alive && s.logins == nil {
			unknown[pair{u.Initiator, u.Target}] = true
		}
	}
	for _, u := range uses {
		p, s, t := pair{u.Initiator, u.Target}, servers[u.Node], v.targets[u.Target]
		l := cmp.Or(links[p], new(link))
		revoked := t == nil || len(t.ACLs) > 0 && t.ACL(u.Initiator) == nil
		if s == nil || revoked || unknown[p] || len(l.sessions) > 0 || s.Alive && !u.Silent {
			continue
		}
		loss := Loss{Use: u, Host: v.HostName(u.Initiator), Network: s.Alive}
		for _, lun := range t.LUNs {
			loss.Volumes = append(loss.Volumes, lun.Volume)
		}
		v.losses, l.lost = append(v.losses, loss), true
	}
	slices.SortStableFunc(v.losses, func(a, b Loss) int { return cmp.Compare(a.Host, b.Host) })
}

// Losses returns what FindLosses has found, sorted by host. v may be nil.
func (v *View) Losses() []Loss {
	if v == nil {
		return nil
	}
	return v.losses
}

// HostName returns the name of an initiator's host, or else the initiator's own. v may be nil.
func (v *View) HostName(initiator string) string {
	if v == nil {
		return initiator
	}
	return cmp.Or(v.names[initiator], initiator)
}
