package exercise

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/doctor"
)

// client stands for the machine that runs the exercise, as its name and in place of a node's ID.
const client = "this machine"

// Adapter is a port of an RDMA adapter in the report. It has the rise of its counters in place of
// their values.
type Adapter struct {
	Machine string `json:"machine"` // a node's name, or "this machine"
	Kernel  string `json:"kernel"`
	api.RDMAAdapter
	Used bool `json:"used"` // it serves a portal, or reaches one from this machine
	// Errors has the rise of every counter of loss or errors, and Congestion of those of flow control.
	Errors     map[string]uint64 `json:"error_counters,omitempty"`
	Congestion map[string]uint64 `json:"congestion_counters,omitempty"`

	owner string // a node's ID, or client
}

// port identifies an adapter's port within its machine.
type port struct {
	device string
	number int
}

func portOf(a api.RDMAAdapter) port { return port{a.Device, a.Port} }

// survey is the hardware of this machine and of the nodes at one time.
type survey struct {
	machines map[string]api.Hardware // by a node's ID, or client
	errors   map[string]string       // why a node is missing, unless its release is the reason
}

func (r *run) survey(ctx context.Context) survey {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	s := survey{map[string]api.Hardware{client: doctor.Hardware()}, map[string]string{}}
	all, err := r.node.Hardware(ctx, "")
	if err != nil && api.CodeOf(err) != api.CodeNotFound {
		for _, n := range r.site.Nodes {
			s.errors[n.ID] = err.Error()
		}
	}
	for _, n := range all.Unreachable {
		s.errors[n.Node] = n.Error
	}
	for _, h := range all.Items {
		s.machines[h.Node] = h
	}
	return s
}

// reportAdapters lists the adapters of each machine, and checks the counters of those in use.
func (r *run) reportAdapters(before, after survey) {
	var own []port
	for _, p := range r.routes {
		own = append(own, p)
	}
	listed := false // this machine, as a node
	for _, n := range r.site.Nodes {
		if n.Witness {
			continue
		}
		name, used := cmp.Or(n.Name, n.ID), portsOf(n, "")
		if _, reported := before.machines[n.ID]; !reported {
			if len(used) > 0 {
				r.record("counters "+name, NotTested, cmp.Or(before.errors[n.ID], "the gateway runs an older release, which does not report its adapters"), "")
			}
			continue
		}
		if slices.ContainsFunc(r.attempts, func(a attempt) bool { return a.node == n.ID && a.local }) {
			used, listed = append(used, own...), true
		}
		r.reportMachine(n.ID, name, used, before, after)
	}
	if !listed {
		r.reportMachine(client, client, own, before, after)
	}
}

// reportMachine lists unused adapters only if the machine uses none.
func (r *run) reportMachine(id, name string, used []port, before, after survey) {
	for _, a := range before.machines[id].Adapters {
		out := Adapter{Machine: name, Kernel: before.machines[id].Kernel, RDMAAdapter: a, Used: slices.Contains(used, portOf(a)), owner: id}
		out.Counters = nil
		if out.Used {
			check := fmt.Sprintf("counters %s %s/%d", name, a.Device, a.Port)
			later := after.machines[id].Adapters
			i := slices.IndexFunc(later, func(b api.RDMAAdapter) bool { return portOf(b) == portOf(a) })
			if i < 0 {
				r.record(check, NotTested, "cannot read them again: "+cmp.Or(after.errors[id], "the adapter is gone"), "")
			} else {
				change := compareCounters(a.Counters, later[i].Counters)
				out.Errors, out.Congestion = change.errors, change.congestion
				r.report.Checks = append(r.report.Checks, change.finding(check))
			}
		}
		if out.Used || len(used) == 0 {
			r.report.Adapters = append(r.report.Adapters, out)
		}
	}
}

// portsOf returns the ports that serve a node's portal. If the node does not know the portal by
// that address, it returns those of all its portals.
func portsOf(n api.NodeOverview, address string) []port {
	if n.Status == nil {
		return nil
	}
	var exact, all []port
	for _, l := range n.Status.RDMA {
		if l.Device == "" {
			continue
		}
		all = append(all, port{l.Device, l.Port})
		if l.Address == address {
			exact = append(exact, port{l.Device, l.Port})
		}
	}
	if len(exact) > 0 {
		return exact
	}
	return all
}

// isLocal reports whether a portal is on this machine.
func isLocal(address string) bool {
	portal, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return false
	}
	own, _ := net.InterfaceAddrs()
	return portal.IP.IsLoopback() || slices.ContainsFunc(own, func(a net.Addr) bool {
		prefix, err := netip.ParsePrefix(a.String())
		return err == nil && portal.IP.Equal(prefix.Addr().AsSlice())
	})
}
