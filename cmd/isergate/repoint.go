package main

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func (c *cli) bucketRepoint() *cobra.Command {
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
		RunE: c.asks(func(ctx context.Context, node *api.Client, _ []string) error {
			stop := c.follow(ctx, node, "repoint", "")
			done, err := node.RepointBucket(ctx, r)
			stop()
			if err != nil {
				return err
			}
			if s, err := node.Status(ctx); err == nil && s.Bucket.URL != done.Bucket {
				c.warn("new volumes are still created in %s: change --bucket or bucket.url on every node", s.Bucket.URL)
			}
			for _, warning := range done.Warnings {
				c.warn("%s", warning)
			}
			return c.print(done, func(w io.Writer) {
				fmt.Fprintf(w, "Repointed to %s: %s.\n", done.Bucket, list(done.Volumes))
				fmt.Fprintf(w, "Copied %s from the old bucket; kept a backlog of %s.\n", units.Count(int64(done.ObjectsCopied), "object"), size(done.BacklogBytes))
				if len(done.Copied) > 0 {
					fmt.Fprintf(w, "Deleted volumes that are now current there: %s.\n", list(done.Copied))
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

// printOtherBuckets adds to the status the buckets that volumes use besides the configured one.
func printOtherBuckets(w io.Writer, buckets []api.BucketUse) {
	for _, b := range buckets {
		if b.Configured {
			continue
		}
		row(w, "Other bucket", api.ReadableURLs(b.URL))
		row(w, "", "WARNING: not the configured bucket, but used by "+shorten(list(b.Volumes), 120))
		row(w, "", `If the volumes belong there, set bucket.url to it and restart; otherwise see "isergate bucket repoint --help"`)
		if b.Since != nil {
			row(w, "", shorten("unreachable since "+when(b.Since)+": "+b.Error, 280))
		}
	}
}
