package hostcmd

import (
	"cmp"
	"context"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func refusedLoginsCommand(c *cli.Env) *cobra.Command {
	causes := map[string]string{api.RefusedNoACL: "no ACL entry", api.RefusedAuthentication: "CHAP failed", api.RefusedNoTarget: "no such target"}
	return &cobra.Command{
		Use: "refused [IQN]", Short: "List the recently refused logins of all nodes, optionally for one target or initiator", Args: cobra.MaximumNArgs(1),
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			all, err := node.RefusedLogins(ctx)
			if err != nil {
				return err
			}
			refused := slices.DeleteFunc(cmdshared.ItemsOf(c, all), func(r api.RefusedLogin) bool {
				return len(args) > 0 && !strings.EqualFold(r.Target, args[0]) && !strings.EqualFold(r.Initiator, args[0])
			})
			return c.Print(refused, func(w io.Writer) {
				view.Row(w, "LAST", "NODE", "TARGET", "INITIATOR", "FROM", "ATTEMPTS", "CAUSE")
				for _, r := range refused {
					cause := cmp.Or(causes[r.Reason], strings.ReplaceAll(r.Reason, "_", " ")+": "+view.Printable(r.Detail))
					view.Row(w, view.When(&r.Last), c.NameOf(r.Node), view.Dash(view.Printable(r.Target)), view.Dash(view.Printable(r.Initiator)), r.Address, r.Count, cause)
				}
			})
		}),
	}
}
