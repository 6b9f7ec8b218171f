package hostcmd

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func lunListCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "list [IQN]", Short: "List LUN mappings", Args: cobra.MaximumNArgs(1),
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			targets, err := selectTargets(ctx, node, args)
			if err != nil {
				return err
			}
			type mapping struct {
				Target string `json:"target"`
				api.LUN
			}
			all := []mapping{}
			for _, t := range targets {
				for _, l := range t.LUNs {
					all = append(all, mapping{t.Name, l})
				}
			}
			return c.Print(all, func(w io.Writer) {
				view.Row(w, "TARGET", "LUN", "VOLUME", "READ-ONLY")
				for _, m := range all {
					view.Row(w, m.Target, m.Number, diskOf(m.LUN), view.Yes(m.ReadOnly))
				}
			})
		}),
	}
}
