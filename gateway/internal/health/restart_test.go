package health

import (
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestNoAdviceCostsTheQuorum(t *testing.T) {
	for fault, text := range impairments {
		in := healthy()
		in.Overview.Survives = &api.ClusterSurvival{NodeFailures: 1}
		for _, n := range in.Overview.Nodes {
			n.Status.State = api.Serving
		}
		in.Conditions = map[string]*api.Conditions{"a": {Faults: []api.Fault{{Type: fault}}}}
		next := func() string {
			newAnnounced(t, "").m.Judge(in)
			problems := in.Overview.Problems
			return problems[slices.IndexFunc(problems, func(p api.Problem) bool { return p.Code == api.ProblemNodeImpaired })].Next
		}
		stops := strings.Contains(text.next, "restart") || strings.Contains(text.next, "stop the gateway")
		if got := next(); strings.HasSuffix(got, inMaintenance) != stops || strings.Contains(got, holdRestarts) {
			t.Errorf("%s, with all nodes up: %s", fault, got)
		}
		in.Overview.Nodes[2].Status, in.Overview.Nodes[2].Reachable = nil, false
		if got := next(); strings.HasPrefix(got, holdRestarts) != stops {
			t.Errorf("%s, with another node down: %s", fault, got)
		}
	}
}

func TestRecordedProblemNamesOnlyTheNodeThatIsDown(t *testing.T) {
	a, in := newAnnounced(t, ""), healthy()
	a.minute(1, api.Problem{
		ID: "node_impaired:memory_limit_low", Code: api.ProblemNodeImpaired, Severity: api.SeverityWarning, Nodes: []string{"a", "b", "c"},
		Summary: "Memory is low on nodes gw-a, gw-b and gw-c.", Next: "Raise the limit, and restart.",
	})
	in.Overview.Nodes[2].Status, in.Overview.Nodes[2].Reachable = nil, false
	a.m.Judge(in)
	problems := in.Overview.Problems
	p := problems[slices.IndexFunc(problems, func(p api.Problem) bool { return p.Code == api.ProblemNodeImpaired })]
	if p.Summary != "Memory is low on node gw-c." || !slices.Equal(p.Nodes, []string{"c"}) || strings.Contains(p.Next, "restart") {
		t.Errorf("%+v", p)
	}
}
