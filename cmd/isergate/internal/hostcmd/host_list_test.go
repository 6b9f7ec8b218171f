package hostcmd

import (
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/gateway/api"
)

func TestRankingByLoad(t *testing.T) {
	hosts := []api.Host{{Name: "x", Load: api.HostLoad{WriteBytesPerSecond: 1}}, {Initiator: "y", Load: api.HostLoad{ReadIOPS: 1}}}
	for measure, want := range map[string]string{"iops": "HOST y x", "throughput": "HOST x y", "latency": "HOST x y"} {
		var out strings.Builder
		c := &cli.Env{Stdout: &out}
		_ = printRankedHosts(c, slices.Clone(hosts), &cmdshared.SortFlag{Measure: measure})
		if clitest.FirstColumn(out.String()) != want {
			t.Errorf("by %s:\n%s", measure, &out)
		}
	}
}
