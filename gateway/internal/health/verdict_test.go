package health

import (
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestNodeThatIsTooSlowToAnswerIsNamedWithItsCause(t *testing.T) {
	for _, alive := range []bool{true, false} {
		in := healthy()
		n := &in.Overview.Nodes[1]
		n.Alive, n.Reachable, n.Status = alive, false, nil
		n.Unfit = &api.Unfit{Cause: api.UnfitSpeed, Reason: "waiting for the CPU took 52ms"}
		problems := Evaluate(in)
		named := slices.ContainsFunc(problems, func(p api.Problem) bool {
			return p.Code == api.ProblemNodeSlow && strings.Contains(p.Summary, "CPU")
		})
		if named != alive {
			t.Errorf("with a lease: %t: %+v", alive, problems)
		}
	}
}
