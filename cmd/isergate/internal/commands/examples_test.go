package commands

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
)

var (
	exampleCall = regexp.MustCompile(`(?:^| )isergate ([^|>#\n]*)`)
	shellWord   = regexp.MustCompile(`(?:'[^']*'|"[^"]*"|\S)+`)
)

func TestExamplesParse(t *testing.T) {
	root := clitest.Tree(nil, nil)
	for path := range examples {
		if cmd, _ := lookUp(root, path); cmd.CommandPath() != "isergate "+path || cmd.Hidden {
			t.Errorf("%q has examples, but is not in the help", path)
		}
	}
	for _, shown := range shownCommands(root) {
		path := shown.CommandPath()
		if slices.Contains(dailyCommands, strings.TrimPrefix(path, "isergate ")) && !strings.Contains(shown.Example, path) {
			t.Errorf("%s has no example", path)
		}
		for _, call := range exampleCall.FindAllStringSubmatch(shown.Example, -1) {
			if err := parseLine(call[1]); err != nil {
				t.Errorf("%s: %v", call[0], err)
			}
		}
	}
	for _, wrong := range []string{"volume shw a", "volume show", "volume create a", "volume create a --size big", "status --chek"} {
		if parseLine(wrong) == nil {
			t.Errorf("%q is accepted", wrong)
		}
	}
}

// parseLine checks a command line without running it.
func parseLine(line string) error {
	args := shellWord.FindAllString(line, -1)
	for i := range args {
		args[i] = strings.NewReplacer(`'`, "", `"`, "").Replace(args[i])
	}
	root := clitest.Tree(nil, nil)
	cmd, rest, err := root.Find(cli.JoinWait(root, args))
	if err != nil || cmd.HasSubCommands() {
		return errors.New("unknown command")
	}
	return errors.Join(cmd.ParseFlags(rest), cmd.ValidateArgs(cmd.Flags().Args()), cmd.ValidateRequiredFlags(), cmd.ValidateFlagGroups())
}
