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
