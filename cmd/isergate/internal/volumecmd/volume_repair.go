package volumecmd

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
)

func volumeRepairCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "repair NAME", Short: "Rewrite a volume's damaged objects from the read cache", Args: cobra.ExactArgs(1),
		Long: `Upload the live data of the objects known to be damaged again, from the owner's read cache and from
their intact parts. The scrub does this too. The exit code is 1 if damage remains.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			stop := c.Follow(ctx, node, "repair", args[0])
			r, err := node.RepairVolume(ctx, args[0])
			stop()
			if err != nil {
				return err
			}
			err = c.Print(r, func(w io.Writer) {
				fmt.Fprintf(w, "Rewrote %s. Known damage to current data: %s.\n", view.Size(r.RewrittenBytes), cmp.Or(r.BucketDamage, "none"))
			})
			if r.BucketDamage != "" {
				return fmt.Errorf("not all data was in the cache: see \"isergate volume verify %s\"", args[0])
			}
			if len(r.DamagedSnapshots) > 0 {
				return fmt.Errorf("damaged snapshots cannot be repaired: %s: put their objects back, or delete them", view.List(r.DamagedSnapshots))
			}
			return err
		}),
	}
}
