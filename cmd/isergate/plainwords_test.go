package main

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

var engineTerms = regexp.MustCompile(`(?i)epoch|\blsn|watermark|contract|destag|format level`)

func TestHelpLeadsWithDailyCommands(t *testing.T) {
	s := offlineShell(t)
	lead, _, _ := strings.Cut(s.ok("--help"), "Usage:")
	if len(dailyCommands) > 20 {
		t.Errorf("%d commands are too many to lead the help", len(dailyCommands))
	}
	for _, command := range dailyCommands {
		if !strings.Contains(lead, "\n  "+command+"  ") {
			t.Errorf("the help does not lead with %s", command)
		}
		if term := engineTerms.FindString(lead + s.ok(command+" --help", "Usage:\n  isergate "+command)); term != "" {
			t.Errorf("the help of %s says %q", command, term)
		}
	}
}

func TestDailyOutputAvoidsEngineTerms(t *testing.T) {
	t.Parallel()
	s := startShell(t)
	for _, line := range []string{
		"host add db1 " + hostInitiator, "volume create db --size 1MiB --host db1 --history 1h", "volume set db --on-unmet degrade",
		"mirror add offsite file://" + t.TempDir(), "volume resize db 2MiB", "volume attach db db1", "snapshot create db s --wait", "snapshot list",
		"volume revert db@s", "recovery check", "volume list", "volume show db", "status", "cluster status", "problem list",
	} {
		if out := s.ok(line); engineTerms.MatchString(out) {
			t.Errorf("%s says %q:\n%s", line, engineTerms.FindString(out), out)
		}
	}
	s.ok("volume show db --details", "Epoch", "Watermark object", "Watermark of offsite", "Contract met")
	s.ok("volume list --details", "CONTRACT", "degrade")
	s.ok("status --details", "snapshot_created")

	now := time.Now()
	failing := api.Volume{State: "degraded", DestageFailing: &now, Forecast: api.Forecast{WriteBytesPerSecond: new(1.0), DestageBytesPerSecond: new(0.0)}}
	var out strings.Builder
	printVolume(&out, failing, false)
	printStatus(&out, api.Status{ContractUnmet: []string{"db"}, Events: []api.Event{{Type: "destage_failing"}}}, api.Health{}, false)
	if engineTerms.MatchString(out.String()) {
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

func TestDurabilityPresets(t *testing.T) {
	t.Parallel()
	s := startShell(t)
	s.ok("volume create v --size 1MiB --ack object", "ack=object")
	s.ok("volume list", "custom")
	for preset, want := range map[string]string{"fast": "memory local", "standard": "local local", "offsite": "local object"} {
		for _, line := range []string{"volume create --size 1MiB " + preset, "volume set v", "volume clone v clone-" + preset} {
			p := decoded[api.Volume](t, s.ok(line+" -o json --durability "+preset)).Policy
			if got := p.Ack + " " + p.Flush; got != want {
				t.Errorf("%s --durability %s: got %s, want %s", line, preset, got, want)
			}
		}
		s.ok("volume show v", preset+": ack=")
	}
	s.exits(exitUsage, "volume set v --durability best", "fast, standard, offsite")
	s.exits(exitUsage, "volume set v --durability fast --flush object", "cannot be combined")
}
