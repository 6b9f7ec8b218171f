package commands

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
	"github.com/isergate/isergate/gateway/api"
)

func TestUsageErrors(t *testing.T) {
	s := clitest.OfflineShell(t)
	for line, want := range map[string]string{
		"volume show a b":                         `unexpected argument "b": the usage is "isergate volume show NAME"`,
		"volume set db --protect false":           "write --protect=false",
		"volume ls a":                             `unexpected argument "a"`,
		"volume rename a":                         `missing argument: the usage is "isergate volume rename NAME NEW-NAME"`,
		"volume create a":                         "missing --size:",
		"bucket repoint":                          "missing --from and --to:",
		"acl add a b --chap-user u":               "--chap-user and --chap-secret-file must be given together",
		"volume prefetch a --cancel --no-wait":    "--cancel and --no-wait cannot be combined",
		"volume gc a --wait 5m":                   "write --wait=5m",
		"volume gc a --wait=soon":                 "invalid duration",
		"status --wait=1":                         "add a unit",
		"status --wait 30":                        "30s or 30min",
		"drain node1":                             "isergate cluster drain",
		"events --since yesterday":                "invalid --since",
		"volume list --nonsense":                  "unknown flag",
		"volume restore db@good":                  `use "isergate volume revert"`,
		"snapshot restore db@good":                `run "isergate volume revert VOLUME@SNAPSHOT"`,
		"volum":                                   "did you mean volume?",
		"lun unmap iqn.2026-11.com.example 70000": "invalid LUN",
	} {
		s.Exits(clitest.ExitUsage, line, want)
		if e := s.FailsWith(clitest.ExitUsage, api.Reason(api.CodeInvalid), line); !strings.Contains(e.Text, want) {
			t.Errorf("%s: %s", line, e.Text)
		}
	}
	s.FailsWith(clitest.ExitFailed, api.Reason(api.CodeUnavailable), "volume list")
}

func TestHelpIsGrouped(t *testing.T) {
	s := clitest.OfflineShell(t)
	_, storage, _ := strings.Cut(s.OK("--help", "Host access:\n  acl ", "Monitoring:"), "Storage:\n")
	if storage, _, _ = strings.Cut(storage, "\n\n"); !strings.Contains(storage, "  volume ") || strings.Contains(storage, "  target ") {
		t.Errorf("the storage commands are\n%s", storage)
	}
	for _, command := range []string{"status", "cluster drain", "snapshot create", "volume gc", "volume prefetch", "drain"} {
		s.OK(command+" --help", " --wait[=DURATION] ")
	}
}
