package hostcmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func targetShowCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "show IQN", Short: "Show a target's LUNs, ACL and logged-in initiators", Args: cobra.ExactArgs(1),
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			targets, err := selectTargets(ctx, node, args)
			if err != nil {
				return err
			}
			countSessions(ctx, c, node, targets)
			t := targets[0]
			return c.Print(t, func(w io.Writer) {
				view.Row(w, "Name", t.Name)
				if t.Host != "" {
					view.Row(w, "Host", view.HostOf(t.HostName, t.Host))
				}
				for _, l := range t.LUNs {
					view.Row(w, fmt.Sprint("LUN ", l.Number), diskOf(l)+view.ReadOnlyMark(l.ReadOnly))
				}
				if t.Open {
					view.Row(w, "Access", "open to every initiator")
				} else if len(t.ACLs) == 0 {
					view.Row(w, "Access", `none: see "isergate acl add --help"`)
				}
				for _, a := range t.ACLs {
					view.Row(w, "Access", a.Initiator+proof(a)+chapUsers(a))
				}
				if names, err := node.Initiators(ctx, t.Name); err == nil {
					view.Row(w, "Logged in", view.List(names))
				}
			})
		}),
	}
}

// chapUsers continues the text of proof.
func chapUsers(a api.ACL) (text string) {
	if a.CHAPUser != "" {
		text = ", user " + view.Printable(a.CHAPUser)
	}
	if a.MutualUser != "" {
		text += ", mutual user " + view.Printable(a.MutualUser)
	}
	if a.Rotating {
		text += " (rotating)"
	}
	return text
}
