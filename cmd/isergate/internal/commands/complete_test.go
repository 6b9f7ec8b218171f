package commands

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
)

func TestEveryArgumentCompletesWithoutGateway(t *testing.T) {
	t.Setenv("ISERGATE_API", "unix:"+t.TempDir()+"/api.sock")
	var visit func(*cobra.Command)
	visit = func(cmd *cobra.Command) {
		for given := range 3 {
			args := slices.Concat([]string{"__complete"}, strings.Fields(cmd.CommandPath())[1:], slices.Repeat([]string{"x"}, given), []string{""})
			if code := clitest.Run(args, io.Discard, io.Discard); code != 0 {
				t.Errorf("%q: exit code %d", args, code)
			}
		}
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}
	visit(clitest.Tree(nil, nil))
}

func TestFlagValuesComplete(t *testing.T) {
	s := clitest.StartShell(t)
	s.OK("host add db1 " + clitest.Initiator)
	t.Setenv("ISERGATE_API", s.API)
	for line, want := range map[string]string{
		"volume create v --host": "db1", "volume create v --ack": "quorum", "volume set v --flush": "quorum", "volume wait v --level": "quorum",
	} {
		var out strings.Builder
		clitest.Run(slices.Concat([]string{"__complete"}, strings.Fields(line), []string{""}), &out, io.Discard)
		if !slices.Contains(strings.Fields(out.String()), want) {
			t.Errorf("%s offers %q", line, &out)
		}
	}
}
