package commands

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway/api"
)

func TestHelpLeadsWithDailyCommands(t *testing.T) {
	s := clitest.OfflineShell(t)
	lead, _, _ := strings.Cut(s.OK("--help"), "Usage:")
	if len(dailyCommands) > 20 {
		t.Errorf("%d commands are too many to lead the help", len(dailyCommands))
	}
	for _, command := range dailyCommands {
		if !strings.Contains(lead, "\n  "+command+"  ") {
			t.Errorf("the help does not lead with %s", command)
		}
		if term := clitest.EngineTerms.FindString(lead + s.OK(command+" --help", "Usage:\n  isergate "+command)); term != "" {
			t.Errorf("the help of %s says %q", command, term)
		}
	}
}

func TestDailyOutputAvoidsEngineTerms(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	for _, line := range []string{
		"host add db1 " + clitest.Initiator, "volume create db --size 1MiB --host db1 --history 1h", "volume set db --on-unmet degrade",
		"mirror add offsite file://" + t.TempDir(), "volume resize db 2MiB", "volume attach db db1", "snapshot create db s --wait", "snapshot list",
		"volume revert db@s", "recovery check", "volume list", "volume show db", "status", "cluster status", "problem list",
	} {
		if out := s.OK(line); clitest.EngineTerms.MatchString(out) {
			t.Errorf("%s says %q:\n%s", line, clitest.EngineTerms.FindString(out), out)
		}
	}
	s.OK("volume show db --details", "Epoch", "Watermark object", "Watermark of offsite", "Durability met")
	s.OK("volume list --details", "DURABILITY", "degrade")
	s.OK("status --details", "snapshot_created")
}

func TestDurabilityPresets(t *testing.T) {
	t.Parallel()
	s := clitest.StartShell(t)
	s.OK("volume create v --size 1MiB --ack object", "ack=object")
	s.OK("volume list", "custom")
	for preset, want := range map[string]string{"fast": "memory local", "standard": "local local", "offsite": "local object"} {
		for _, line := range []string{"volume create --size 1MiB " + preset, "volume set v", "volume clone v clone-" + preset} {
			p := clitest.Decoded[api.Volume](t, s.OK(line+" -o json --durability "+preset)).Policy
			if got := p.Ack + " " + p.Flush; got != want {
				t.Errorf("%s --durability %s: got %s, want %s", line, preset, got, want)
			}
		}
		s.OK("volume show v", preset+": ack=")
	}
	s.Exits(clitest.ExitUsage, "volume set v --durability best", "fast, standard, offsite")
	s.Exits(clitest.ExitUsage, "volume set v --durability fast --flush object", "cannot be combined")
}
