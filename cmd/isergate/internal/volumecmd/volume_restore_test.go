package volumecmd

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
)

func TestEqualPolicyWarningsArePrintedOnce(t *testing.T) {
	var out strings.Builder
	restored := func(name, warning string) api.Restored {
		return api.Restored{Volume: api.Volume{Name: name}, PolicyWarning: warning}
	}
	warnOfPolicies((&cli.Env{Stderr: &out}), []api.Restored{restored("b", "weaker"), restored("c", "old"), restored("d", ""), restored("a", "weaker")})
	want := `isergate: warning: old: change it with "isergate volume set c"
isergate: warning: weaker: change it with "isergate volume set" for these 2 volumes: a, b
`
	if out.String() != want {
		t.Error(out.String())
	}
}

func TestUnmetPolicyOfANewVolumeIsAWarning(t *testing.T) {
	var out strings.Builder
	unmet, met := api.Volume{Name: "a", Reason: "too few replicas"}, api.Volume{Name: "b", ContractMet: true}
	warnOfPolicies((&cli.Env{Stderr: &out}), []api.Restored{{Volume: unmet}, {Volume: met}})
	if want := "the policy of a is not met yet, so on-unmet applies to writes: too few replicas"; !strings.Contains(out.String(), want) {
		t.Error(out.String())
	}
}
