package exercise

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/iser/verbs"
)

// ISER says how far the exercise has tested iSER.
type ISER struct {
	Tested  Coverage `json:"tested"`
	Summary string   `json:"summary"` // Tested in words, and whether error counters rose
	Detail  string   `json:"detail"`  // the reasons, by node
}

// Coverage is how far iSER was tested.
type Coverage string

// The values of ISER.Tested.
const (
	ISERHardware Coverage = "hardware" // every node passed on physical adapters, and data crossed the network
	ISERPartial  Coverage = "partial"  // a physical adapter took part
	ISERSoftware Coverage = "software"
	ISERNone     Coverage = "none"
	ISERFailed   Coverage = "failed"

	// iserLoopback is the coverage of a path from a physical adapter to its own machine.
	iserLoopback Coverage = "loopback"
)

var summaries = map[Coverage]string{
	ISERHardware: "iSER was tested on RDMA adapters",
	ISERPartial:  "iSER was only partly tested on RDMA adapters",
	ISERSoftware: "iSER was tested only in software",
	ISERNone:     "iSER was not tested",
	ISERFailed:   "iSER failed",
}

// attempt is the outcome of one path.
type attempt struct {
	node string // ID
	path
	local bool // the portal is on this machine
	err   error
}

// failed leaves out the errors that the transport cannot have caused.
func (a attempt) failed() bool {
	unrelated := errors.As(a.err, new(notTested)) || errors.Is(a.err, errUpload) || errors.Is(a.err, errBudget)
	return a.err != nil && !unrelated
}

// verdict is the coverage of one path or node.
type verdict struct {
	Coverage
	reason string
}

func (r *run) judgeISER() ISER {
	var reasons []string
	nodes, seen := map[string][]string{}, map[Coverage]bool{}
	for _, n := range r.site.Nodes {
		if n.Witness {
			continue
		}
		name := cmp.Or(n.Name, n.ID)
		for _, v := range r.judgeNode(n) {
			seen[v.Coverage] = true
			if nodes[v.reason] == nil {
				reasons = append(reasons, v.reason)
			}
			nodes[v.reason] = slices.Compact(append(nodes[v.reason], name))
		}
	}
	for i, reason := range reasons {
		reasons[i] = strings.Join(nodes[reason], ", ") + ": " + reason
	}
	tested := overall(seen)
	out := ISER{Tested: tested, Summary: summaries[tested], Detail: cmp.Or(strings.Join(reasons, "; "), endedEarly)}
	if slices.ContainsFunc(r.report.Adapters, func(a Adapter) bool { return listRises(a.Errors) != "" }) {
		out.Summary += ", and error counters rose"
	}
	return out
}

func overall(seen map[Coverage]bool) Coverage {
	gaps := seen[ISERPartial] || seen[ISERSoftware] || seen[ISERNone]
	switch {
	case seen[ISERFailed]:
		return ISERFailed
	case seen[ISERHardware] && !gaps:
		return ISERHardware
	case seen[ISERHardware], seen[ISERPartial], seen[iserLoopback]:
		return ISERPartial
	case seen[ISERSoftware]:
		return ISERSoftware
	}
	return ISERNone
}

// judgeNode returns a verdict for each of the node's paths over an adapter, or else one that says
// why it has none.
func (r *run) judgeNode(n api.NodeOverview) (verdicts []verdict) {
	attempts := slices.DeleteFunc(slices.Clone(r.attempts), func(a attempt) bool { return a.node != n.ID })
	without := verdict{ISERNone, "not tested, because "}
	if slices.ContainsFunc(attempts, func(a attempt) bool { return a.transport == overIWARP && a.err == nil }) {
		without = verdict{ISERSoftware, "only software iWARP, because "}
	}
	for _, a := range attempts {
		switch {
		case a.transport == overTCP:
		case a.failed():
			verdicts = append(verdicts, verdict{ISERFailed, "the check of " + a.transport + " failed"})
		case a.err != nil:
			verdicts = append(verdicts, verdict{without.Coverage, without.reason + a.err.Error()})
		case a.transport == overVerbs:
			verdicts = append(verdicts, r.judgeAdapters(n, a))
		}
	}
	if len(verdicts) > 0 {
		return verdicts
	}
	paths, _ := pathsOf(n, r.attachment.Portals, leavesThroughIWARP)
	switch {
	case len(attempts) < max(1, len(paths)):
		without.reason += "the exercise skipped the node or ended early"
	case without.Coverage == ISERNone:
		without.reason += "no portal offers iSER"
	default:
		without.reason += "no portal is on an RDMA adapter"
	}
	return []verdict{without}
}

// judgeAdapters judges a path that has passed by the adapters at its ends.
func (r *run) judgeAdapters(n api.NodeOverview, a attempt) verdict {
	ends := []Adapter{r.adapter(r.clientID(), r.routes[a.address])}
	for _, p := range portsOf(n, a.address) {
		ends = append(ends, r.adapter(n.ID, p))
	}
	emulated := slices.IndexFunc(ends, func(e Adapter) bool { return e.Software })
	switch {
	case emulated >= 0:
		e := ends[emulated]
		return verdict{ISERSoftware, fmt.Sprintf("only in software, because %s of %s is a %s device", e.Device, e.Machine, e.Model)}
	case ends[0].Link == verbs.IWARP && !servesOnIWARPAdapter(n):
		return verdict{ISERPartial, "passed from an iWARP adapter to the node's software iWARP"}
	case len(ends) < 2 || slices.ContainsFunc(ends, func(e Adapter) bool { return e.Driver == "" }):
		return verdict{ISERPartial, "passed, but one of the adapters is unidentified and may be a software device"}
	case a.local:
		return verdict{iserLoopback, "passed on an adapter, but not across the network, because the command ran on this node"}
	}
	return verdict{ISERHardware, "passed on adapters across the network, without Send with Invalidate, which only a kernel's initiator uses"}
}

func servesOnIWARPAdapter(n api.NodeOverview) bool {
	return n.Status != nil && slices.ContainsFunc(n.Status.RDMA, func(l api.RDMALink) bool { return l.Link == verbs.IWARP && l.Error == "" })
}

// clientID returns the owner under which the report lists the adapters of this machine.
func (r *run) clientID() string {
	for _, adapter := range r.report.Adapters {
		if slices.ContainsFunc(r.attempts, func(a attempt) bool { return a.local && a.node == adapter.owner }) {
			return adapter.owner
		}
	}
	return client
}

// adapter returns the zero value if the report lacks the port.
func (r *run) adapter(owner string, p port) Adapter {
	for _, a := range r.report.Adapters {
		if a.owner == owner && portOf(a.RDMAAdapter) == p {
			return a
		}
	}
	return Adapter{}
}
