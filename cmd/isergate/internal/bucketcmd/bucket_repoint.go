package bucketcmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func bucketRepointCommand(c *cli.Env) *cobra.Command {
	var r api.RepointBucket
	cmd := &cobra.Command{
		Use: "repoint --from URL --to URL", Short: "Switch volumes to a copy of their bucket, or to its new address", Args: cobra.NoArgs,
		Long: `Switch every volume that uses one bucket URL to another, while the volumes stay online.

Run "isergate bucket copy" first, unless only the address has changed.

The command verifies that the copy holds the same volumes and everything uploaded so far,
and switches nothing otherwise. Objects uploaded after the copy was made are fetched from the old
bucket if it is reachable. Writes not yet uploaded are kept and go to the new bucket. In a
cluster, run the command once, on any node.

Volumes that were deleted without --purge are copied too. A warning names anything else that still
depends on the old bucket, such as another site's volume. Resolve these before you retire it.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
			stop := c.Follow(ctx, node, "repoint", "")
			done, err := node.RepointBucket(ctx, r)
			stop()
			if err != nil {
				return err
			}
			if s, err := node.Status(ctx); err == nil && s.Bucket.URL != done.Bucket {
				c.Warn("new volumes are still created in %s: change --bucket or bucket.url on every node", s.Bucket.URL)
			}
			for _, warning := range done.Warnings {
				c.Warn("%s", warning)
			}
			return c.Print(done, func(w io.Writer) {
				fmt.Fprintf(w, "Repointed to %s: %s.\n", done.Bucket, view.List(done.Volumes))
				fmt.Fprintf(w, "Copied %s from the old bucket; kept a backlog of %s.\n", units.Count(int64(done.ObjectsCopied), "object"), view.Size(done.BacklogBytes))
				if len(done.Copied) > 0 {
					fmt.Fprintf(w, "Deleted volumes that are now current there: %s.\n", view.List(done.Copied))
				}
			})
		}),
	}
	cmd.Flags().StringVar(&r.From, "from", "", "bucket `URL` that the volumes use now, as shown by \"isergate status\"")
	cmd.Flags().StringVar(&r.To, "to", "", "`URL` of the copy")
	cmd.Flags().BoolVar(&r.Force, "force", false, "accept a destination that another site uses")
	cmd.Flags().BoolVar(&r.Verify, "verify", false, "read all data in the copy and check its checksums, not only headers and sizes")
	_ = cmd.MarkFlagRequired("from")
	_ = cmd.MarkFlagRequired("to")
	return cmd
}
