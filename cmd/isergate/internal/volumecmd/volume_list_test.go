package volumecmd

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/gateway/api"
)

func TestMissedRecoveryPointIsShown(t *testing.T) {
	v := api.Volume{ContractMet: true, Policy: api.Policy{RecoveryPointSeconds: 86400}, RecoveryPoint: api.RecoveryPoint{Seconds: 86400, MissedSince: new(time.Now())}}
	var show strings.Builder
	printVolume(&show, v, true)
	for want, got := range map[string]string{
		"but the recovery point is MISSED": show.String(), "1d; MISSED": show.String(), "point MISSED": contractWord(v),
	} {
		if !strings.Contains(got, want) {
			t.Errorf("%q lacks %q", got, want)
		}
	}
}

func TestRankingByLoad(t *testing.T) {
	for measure, want := range map[string]string{"iops": "NAME b c a", "throughput": "NAME c b a", "latency": "NAME a c b"} {
		var out strings.Builder
		c := &cli.Env{Stdout: &out}
		_ = printRankedVolumes(c, []api.Volume{
			{Name: "a", Load: api.Load{ReadIOPS: 1, LatencySeconds: 2}},
			{Name: "b", Load: api.Load{ReadIOPS: 6, WriteIOPS: 6, ReadBytesPerSecond: 10}},
			{Name: "c", Load: api.Load{WriteIOPS: 10, ReadBytesPerSecond: 6, WriteBytesPerSecond: 6, LatencySeconds: 1}},
		}, &cmdshared.SortFlag{Measure: measure})
		if clitest.FirstColumn(out.String()) != want {
			t.Errorf("by %s:\n%s", measure, &out)
		}
	}
}
