package volumecmd

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway/api"
)

func TestCacheReportExplainsItsFigures(t *testing.T) {
	const mib = 1 << 20
	var v api.Volume
	v.SizeBytes = 32 * mib
	for done, explains := range map[int64]bool{24 * mib: true, 32 * mib: false} {
		v.Cache = api.VolumeCache{Mode: "auto", HitBytes: 31 * mib, MissBytes: mib, HitRatio: new(0.97), ReadFetchedBytes: 14 * mib, Prefetch: &api.Prefetch{DoneBytes: done}}
		var out strings.Builder
		printCache(&out, v)
		if text := out.String(); !strings.Contains(text, "read-ahead downloaded 14 MiB") || strings.Contains(text, "still in the journal") != explains {
			t.Error(text)
		}
	}
}

func TestSurvivalWithPaths(t *testing.T) {
	v := &api.Volume{Mappings: []api.Mapping{{Target: "t"}}, Survives: api.Survival{NodeFailures: 1, Text: "1 node failure"}}
	harmless := []api.HostAtRisk{{Host: "other", Target: "u", Nodes: []string{"a"}}, {Host: "two", Target: "t", Nodes: []string{"a", "b"}}}
	if got := survivalWithPaths(v, harmless); got != "1 node failure" {
		t.Errorf("got %q", got)
	}
	if got := survivalWithPaths(v, append(harmless, api.HostAtRisk{Host: "db1", Target: "t", Nodes: []string{"a"}})); got != "1 node failure; too few paths at host db1" {
		t.Errorf("got %q", got)
	}
}

func TestDailyOutputAvoidsEngineTerms(t *testing.T) {
	now := time.Now()
	failing := api.Volume{State: "degraded", DestageFailing: &now, Forecast: api.Forecast{WriteBytesPerSecond: new(1.0), DestageBytesPerSecond: new(0.0)}}
	var out strings.Builder
	printVolume(&out, failing, false)
	if clitest.EngineTerms.MatchString(out.String()) {
		t.Errorf("a failing volume is described as\n%s", &out)
	}
}

func TestPlainState(t *testing.T) {
	copies := []api.Replica{{InSync: true}, {}, {InSync: true}}
	for want, v := range map[string]api.Volume{
		"Online":                {State: "available", ContractMet: true},
		"Online, 2 of 3 copies": {State: "available", ContractMet: true, Replicas: copies},
		"Online, 1 of 2 copies, durability NOT MET": {State: "degraded", Replicas: copies[:2]},
		"Offline": {State: "standby", Replicas: copies},
		"Fenced":  {State: "fenced"},
	} {
		if got := plainState(v); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
