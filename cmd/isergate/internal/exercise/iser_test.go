package exercise

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

// rdmaSite is a run in which nodes a and b have passed every path on physical adapters.
type rdmaSite struct {
	run
	before, after survey
}

func newRDMASite() *rdmaSite {
	s := &rdmaSite{}
	s.routes, s.Secrets = map[string]port{}, []string{"hunter2"}
	for _, v := range []*survey{&s.before, &s.after} {
		*v = survey{map[string]api.Hardware{}, map[string]string{}}
		for _, id := range []string{client, "a", "b"} {
			v.machines[id] = api.Hardware{Adapters: []api.RDMAAdapter{
				{Device: "dev0", Port: 1, Driver: "mlx5_core", Counters: map[string]uint64{"hw_counters/packet_seq_err": 3}},
				{Device: "spare", Port: 1},
			}}
		}
	}
	for _, id := range []string{"a", "b"} {
		address := id + ":3260"
		status := &api.Status{RDMA: []api.RDMALink{{Address: address, Device: "dev0", Port: 1}}}
		s.site.Nodes = append(s.site.Nodes, api.NodeOverview{ClusterNode: api.ClusterNode{ID: id}, Status: status})
		s.routes[address] = port{"dev0", 1}
		for _, transport := range []string{overTCP, overIWARP, overVerbs} {
			s.attempts = append(s.attempts, attempt{node: id, path: path{address, transport}})
		}
	}
	s.site.Nodes = append(s.site.Nodes, api.NodeOverview{ClusterNode: api.ClusterNode{ID: "w", Witness: true}})
	return s
}

func TestVerdictOnISER(t *testing.T) {
	const verbsOfA, verbsOfB = 2, 5 // in attempts
	emulate := func(s *rdmaSite, id string) {
		a := &s.before.machines[id].Adapters[0]
		a.Software, a.Model = true, "soft-RoCE"
	}
	for name, c := range map[string]struct {
		change   func(*rdmaSite)
		want     Coverage
		machines string // of the listed adapters
		text     string // in the checks, the summary or the detail
	}{
		"from a host": {func(*rdmaSite) {}, ISERHardware, "a,b,this machine", "a, b: passed on adapters across the network"},
		"from a node": {func(s *rdmaSite) { s.attempts[verbsOfA].local = true }, ISERHardware, "a,b", "a: passed on an adapter, but not across"},
		"on the only node": {func(s *rdmaSite) { s.site.Nodes, s.attempts[verbsOfA].local = s.site.Nodes[:1], true },
			ISERPartial, "a", "the command ran on this node"},
		"a host with soft-RoCE": {func(s *rdmaSite) { emulate(s, client) }, ISERSoftware, "a,b,this machine", "dev0 of this machine is a soft-RoCE device"},
		"a host with an iWARP adapter": {func(s *rdmaSite) { s.before.machines[client].Adapters[0].Link = "iWARP" },
			ISERPartial, "a,b,this machine", "a, b: passed from an iWARP adapter to the node's software iWARP"},
		"a node with soft-RoCE": {func(s *rdmaSite) { emulate(s, "b") }, ISERPartial, "a,b,this machine", "b: only in software, because dev0 of b"},
		"an older node":         {func(s *rdmaSite) { delete(s.before.machines, "b") }, ISERPartial, "a,this machine", "counters b not tested the gateway runs an older release"},
		"a node that stops answering": {func(s *rdmaSite) { delete(s.after.machines, "b"); s.after.errors["b"] = "no reply" },
			ISERHardware, "a,b,this machine", "counters b dev0/1 not tested cannot read them again: no reply"},
		"lost packets": {func(s *rdmaSite) { s.after.machines[client].Adapters[0].Counters["hw_counters/packet_seq_err"] = 8 },
			ISERHardware, "a,b,this machine", "iSER was tested on RDMA adapters, and error counters rose"},
		"a failed path":   {func(s *rdmaSite) { s.attempts[verbsOfB].err = errors.New("timeout") }, ISERFailed, "a,b,this machine", "b: the check of iser/verbs failed"},
		"a failed bucket": {func(s *rdmaSite) { s.attempts[verbsOfB].err = errUpload }, ISERPartial, "a,b,this machine", "did not reach the bucket"},
		"a skipped node":  {func(s *rdmaSite) { s.attempts = s.attempts[:verbsOfA+1] }, ISERPartial, "a,b,this machine", "b: not tested, because the exercise skipped"},
		"a host that cannot use its adapters": {func(s *rdmaSite) {
			clear(s.routes)
			s.attempts[verbsOfA].err, s.attempts[verbsOfB].err = notTested("hunter2"), notTested("hunter2")
		}, ISERSoftware, "a,b,this machine,this machine", "a, b: only software iWARP, because [redacted]"},
		"only TCP portals": {func(s *rdmaSite) { s.site.Nodes, s.attempts = s.site.Nodes[:1], s.attempts[:1] },
			ISERNone, "a,this machine", "iSER was not tested a: not tested, because no portal offers iSER"},
	} {
		s := newRDMASite()
		c.change(s)
		s.reportAdapters(s.before, s.after)
		s.finish(t.Context())
		var machines []string
		for _, a := range s.report.Adapters {
			machines = append(machines, a.Machine)
		}
		text := fmt.Sprint(s.report.Checks, s.report.ISER)
		if s.report.ISER.Tested != c.want || strings.Join(machines, ",") != c.machines || !strings.Contains(text, c.text) {
			t.Errorf("%s: adapters of %q\n%s", name, machines, text)
		}
	}
}

func TestLocalPortals(t *testing.T) {
	for address, want := range map[string]bool{"127.0.0.2:3260": true, "[::1]:3260": true, "203.0.113.77:3260": false, "no port": false} {
		if isLocal(address) != want {
			t.Errorf("%s: want %v", address, want)
		}
	}
}
