package volumecmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func volumeFlattenCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "flatten NAME", Short: "Make a clone independent of its origin, online", Args: cobra.ExactArgs(1),
		Long: `Copy the data that a clone shares with its origin, while it stays in use. If the command is interrupted,
repeat it to continue. Earlier snapshots of the clone need the origin until they are deleted.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			cmdshared.AnnounceVolume(ctx, c, node, args[0], "up to", cmdshared.InheritedBytes)
			stop := c.Follow(ctx, node, "flatten", args[0])
			v, err := node.FlattenVolume(ctx, args[0])
			stop()
			if err != nil {
				return err
			}
			if v.Origin != nil && v.History.Seconds > 0 {
				c.Warn("the history of %s, and any earlier snapshots, need %s until they expire", v.Name, view.OriginOf(v.Origin))
			} else if v.Origin != nil {
				c.Warn("earlier snapshots of %s still need %s: delete them and flatten again to release it", v.Name, view.OriginOf(v.Origin))
			}
			return c.Print(v, func(w io.Writer) { fmt.Fprintf(w, "Volume %s is flattened.\n", v.Name) })
		}),
	}
}
