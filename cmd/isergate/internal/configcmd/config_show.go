package configcmd

import (
	"context"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func configShowCommand(c *cli.Env) *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use: "show [KEY...]", Short: "Show the settings of all nodes, and their sources", Args: cobra.ArbitraryArgs,
		Long: `Show the settings that can be set for the site. KEY selects a key, or a section such as cost. Secrets are hidden.

The source of a value is a flag of "isergate serve", the site ("isergate config set"), the node's file,
or the default, in that order of precedence. A key has several rows if the nodes differ.`,
		Example: "  isergate config show\n  isergate config show cost deletion_delay",
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			found, err := node.Settings(ctx)
			if err != nil {
				return err
			}
			selects := func(arg string, s api.Setting) bool { return strings.HasPrefix(s.Key+".", arg+".") }
			for _, arg := range args {
				if !slices.ContainsFunc(found.Items, func(s api.Setting) bool { return selects(arg, s) }) {
					return api.Errorf(api.CodeInvalid, `unknown key %.60q: "isergate config show --all" lists the keys`, arg)
				}
			}
			found.Items = slices.DeleteFunc(found.Items, func(s api.Setting) bool {
				if len(args) == 0 {
					return !all && s.Access == api.SetInFile
				}
				return !slices.ContainsFunc(args, func(arg string) bool { return selects(arg, s) })
			})
			if len(found.Unreachable) > 0 {
				c.Warn("the values of %s are missing: unreachable, or on an older release", units.Names("node", found.Unreachable))
			}
			return c.Print(found, func(w io.Writer) { printSettings(w, found) })
		}),
	}
	cmd.Flags().BoolVar(&all, "all", false, "also show the keys that belong to one node, such as addresses and paths")
	return cmd
}
