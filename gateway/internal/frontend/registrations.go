package frontend

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/scsi/reservation"
)

// registerGrace is how long a host with multipath may take to register its second path.
const registerGrace = 10 * time.Second

// hostOfTarget is an initiator that is logged in to a target.
type hostOfTarget struct{ initiator, target string }

// soleRegistrations tracks the hosts that have a reservation key at only one node. A registration belongs
// to a node's target port, so such a host is no longer registered once it is redirected to another node.
type soleRegistrations struct {
	mu    sync.Mutex // guards hosts
	hosts map[hostOfTarget]soleRegistration
}

type soleRegistration struct {
	since  time.Time
	logged bool
}

// registrationFaults reports the hosts that a redirect would lock out, or has. A login does not show
// whether it follows a redirect, so all sessions count on a cluster node that has a redirecting portal.
func (f *Frontend) registrationFaults() (faults []api.Fault) {
	_, standalone := f.paths.(SinglePath)
	if standalone || !slices.ContainsFunc(f.portals.list, func(p api.Portal) bool { return p.Redirect != "" }) {
		return nil
	}
	r := &f.registrations
	r.mu.Lock()
	defer r.mu.Unlock()
	before := r.hosts
	r.hosts = map[hostOfTarget]soleRegistration{}
	for _, h := range f.registeredAtOneNode() {
		s := before[h]
		if s.since = cmp.Or(s.since, time.Now()); time.Since(s.since) >= registerGrace {
			if !s.logged {
				f.log.Warn("a host has registered a reservation key at only one node, and a redirect will lock it out; use multipath",
					"initiator", h.initiator, "target", h.target)
			}
			s.logged = true
			faults = append(faults, api.Fault{Type: "reservation_on_one_path", Since: s.since.UTC(), Text: fmt.Sprintf(
				"initiator %q has registered a reservation key with %s at only one node", h.initiator, h.target)})
		}
		r.hosts[h] = s
	}
	return faults
}

// registeredAtOneNode returns the hosts of this node that are registered with a LUN at one target port.
func (f *Frontend) registeredAtOneNode() (hosts []hostOfTarget) {
	sessions := f.Sessions()
	f.mu.RLock()
	defer f.mu.RUnlock()
	sole := map[string]map[string]bool{} // by target and initiator
	for _, s := range sessions {
		t := f.targets[s.Target]
		if t == nil {
			continue
		}
		if sole[s.Target] == nil {
			sole[s.Target] = t.registeredAtOnePort()
		}
		if sole[s.Target][s.Initiator] {
			hosts = append(hosts, hostOfTarget{s.Initiator, s.Target})
			delete(sole[s.Target], s.Initiator) // it may have more sessions
		}
	}
	return hosts
}

// registeredAtOnePort returns the initiators whose registrations with some LUN share a target port.
func (t *target) registeredAtOnePort() map[string]bool {
	sole := map[string]bool{}
	for _, lun := range t.inventory.LUNs() {
		ports := map[string][]uint16{}
		for _, r := range lun.Unit.Reservations().Registrants {
			if name, _, ok := reservation.SplitPortName(r.Initiator); ok && r.Target == t.entry.Name {
				ports[name] = append(ports[name], r.Port)
			}
		}
		for name, at := range ports {
			if slices.Min(at) == slices.Max(at) {
				sole[name] = true
			}
		}
	}
	return sole
}
