package recoverycmd

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func mirrorSwitchCommand(c *cli.Env) *cobra.Command {
	var r api.SwitchToMirror
	cmd := &cobra.Command{
		Use: "switch MIRROR", Short: "Replace a lost bucket with its mirror, online", Args: cobra.ExactArgs(1),
		Long: `Make the mirror the bucket of all volumes that it copies, and of new ones. The volumes stay online, and writes
that were not uploaded yet go to the mirror. The old bucket is not updated any more.

The command switches nothing if the mirror lacks data that was uploaded, and the old bucket cannot supply it.
--allow-loss switches anyway. What the read cache has of that data is then uploaded again. The rest becomes damage:
reads of those blocks fail, and the volume is degraded until they are overwritten or the loss is accepted.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			stop := c.Follow(ctx, node, "repoint", "")
			done, err := node.SwitchToMirror(ctx, args[0], r)
			stop()
			if err != nil {
				return err
			}
			for _, warning := range done.Warnings {
				c.Warn("%s", warning)
			}
			return c.Print(done, func(w io.Writer) {
				if len(done.Volumes) == 0 {
					fmt.Fprintf(w, "No volume was left to switch to %s.\n", api.ReadableURLs(done.Bucket))
				} else {
					names := units.Names("volume", slices.Sorted(slices.Values(done.Volumes)))
					fmt.Fprintf(w, "Switched %s to %s. Kept a backlog of %s.\n", names, api.ReadableURLs(done.Bucket), view.Size(done.BacklogBytes))
				}
				fmt.Fprintln(w, `To have two copies again, run "isergate mirror add" with another bucket.`)
			})
		}),
	}
	cmd.Flags().BoolVar(&r.AllowLoss, "allow-loss", false, "switch even if the mirror lacks uploaded data")
	return cmd
}
