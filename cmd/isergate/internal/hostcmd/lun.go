package hostcmd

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

func LUNCommand(c *cli.Env) *cobra.Command {
	mapping := &cobra.Command{
		Use: "map IQN VOLUME[@SNAPSHOT]", Short: "Map a volume or snapshot to a LUN of a target", Args: cobra.ExactArgs(2),
		Long: `Map a volume or snapshot to a LUN of a target. A snapshot is read-only and has its own NAA.
With --from it is read from another site's bucket, for a recovery drill: nothing is written
there, and that site keeps serving the volume.`,
	}
	from := mapping.Flags().String("from", "", "URL of another site's bucket that has the snapshot")
	number := cmdshared.LUNFlag(mapping)
	readOnly := mapping.Flags().Bool("read-only", false, "refuse writes and reservations through this LUN")
	mapping.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		l, err := node.MapLUN(ctx, args[0], api.MapLUN{Volume: args[1], LUN: number(), ReadOnly: *readOnly, From: *from})
		if err != nil {
			return err
		}
		cmdshared.WarnOfSourceInUse(ctx, c, node, args[1])
		return c.Print(l, func(w io.Writer) {
			fmt.Fprintf(w, "Volume %s is LUN %d of %s%s.\n", diskOf(l), l.Number, args[0], view.ReadOnlyMark(l.ReadOnly))
		})
	})
	return cli.Group("lun", `Manage LUN mappings, which "target list" shows`, mapping, lunListCommand(c), lunUnmapCommand(c))
}
