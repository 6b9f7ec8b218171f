package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// Group is a command that only has commands below it.
func Group(use, short string, commands ...*cobra.Command) *cobra.Command {
	g := &cobra.Command{Use: use, Short: short, RunE: OnlyGroup}
	g.AddCommand(commands...)
	return g
}

// OnlyGroup refuses to run a command that only has commands below it.
func OnlyGroup(cmd *cobra.Command, args []string) error {
	var names []string
	for _, sub := range cmd.Commands() {
		if !sub.Hidden {
			names = append(names, sub.Name())
		}
	}
	if len(args) > 0 {
		return fmt.Errorf("unknown command %q: %s takes %s", args[0], cmd.CommandPath(), strings.Join(names, ", "))
	}
	return fmt.Errorf("%s takes one of %s", cmd.CommandPath(), strings.Join(names, ", "))
}
