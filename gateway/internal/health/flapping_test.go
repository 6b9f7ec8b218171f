package health

import (
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func TestFlappingNodeIsAnnouncedAsSlow(t *testing.T) {
	m, now := newMonitor(t, t.TempDir(), ""), time.Now()
	a := m.announcer(m.opt.Ledger.shared, openPrefix)
	for i, code := range []api.ProblemCode{
		api.ProblemNodeSlow, api.ProblemNodeSlow, api.ProblemNodeDown, api.ProblemNodeDown, api.ProblemNodeSlow, api.ProblemNodeSlow,
	} {
		if m.IsOpen("node_slow:n") {
			t.Fatalf("the problem is open after %d evaluations", i)
		}
		a.step(t.Context(), now.Add(time.Duration(i)*evaluateEvery), []api.Problem{{ID: string(code) + ":n", Code: code}})
	}
	if open := m.Open(); len(open) != 1 || open[0] != "node_slow:n" {
		t.Errorf("the open problems are %q, want node_slow", open)
	}
}
