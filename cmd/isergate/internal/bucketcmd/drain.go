package bucketcmd

import (
	"context"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

const (
	parallelUploadWaits = 16
	longestVolumeWait   = 7 * 24 * time.Hour // that the API accepts
)

func DrainCommand(c *cli.Env) *cobra.Command {
	var wait, all bool
	cmd := &cobra.Command{
		Use: "drain", Short: "Upload all acknowledged writes to the bucket and wait for completion",
		Long: `Upload all writes that this node has acknowledged to the bucket, and wait for completion. With --all,
do so for the whole site. Nodes keep serving their volumes. To move volumes to other nodes, use
"isergate cluster drain NODE".`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return fmt.Errorf(`unexpected argument %q: to move volumes off a node use "isergate cluster drain", and to limit the wait --wait=DURATION`, args[0])
			}
			return nil
		},
		RunE: c.Asks(func(ctx context.Context, node *api.Client, _ []string) error {
			if !wait {
				return api.Errorf(api.CodeInvalid, "a drain always waits, and uploads run without it: use --wait=DURATION to limit the wait")
			}
			if all {
				if err := uploadSite(ctx, c, node); err != nil {
					return err
				}
			}
			stop := c.Meter(func() cli.Reading {
				s, err := node.Status(ctx)
				if err != nil || s.DirtyBytes == 0 {
					return cli.Reading{}
				}
				text := fmt.Sprintf("drain: %s are not in the bucket yet", view.Size(s.DirtyBytes))
				if s.Destage.BytesPerSecond > 0 {
					text += "; uploads are limited to " + view.DestageLimit(s.Destage)
				}
				if s.Bucket.Error != "" {
					text += "; bucket unreachable: see \"isergate status\""
				} else if len(s.BucketFull) > 0 {
					text += "; bucket full: see \"isergate status\""
				}
				if len(s.KeyMissing) > 0 {
					text += fmt.Sprintf("; master key missing for %s: see \"isergate key status\"", units.Count(len(s.KeyMissing), "volume"))
				}
				return cli.Backlog(text, s.DirtyBytes)
			})
			err := node.Drain(ctx)
			stop()
			if err != nil {
				return err
			}
			s, _ := node.Status(ctx) // only for the wording
			if s.Bucket.Error != "" || len(s.BucketUnreachable) > 0 {
				c.Warn("bucket unreachable: see \"isergate status\"")
			}
			done := "All acknowledged writes are in the bucket."
			if s.Member && !all {
				done = "This node's acknowledged writes are in the bucket. For those of every node, add --all."
			}
			return c.Print(map[string]bool{"drained": true}, func(w io.Writer) { fmt.Fprintln(w, done) })
		}),
	}
	cmd.Flags().BoolVar(&wait, "wait", true, "give up after this long, with exit code 1; the uploads continue")
	cmd.Flags().BoolVar(&all, "all", false, "upload the writes of every node; fail if a volume is not served")
	return cmd
}

// uploadSite waits until each volume's owner has uploaded it. One failure does not stop the others.
func uploadSite(ctx context.Context, c *cli.Env, node *api.Client) error {
	volumes, err := node.ListVolumes(ctx, api.VolumeFilter{Deleted: api.DeletedInclude})
	if err != nil {
		return err
	}
	if node.Stale() {
		return api.Errorf(api.CodeUnavailable, "cannot drain the site without a quorum: run the command on another node")
	}
	live, _ := view.WithoutTrash(volumes)
	var uploaded atomic.Int64
	defer c.Progress(func() string {
		return fmt.Sprintf("drain: %d of %d volumes are in the bucket", uploaded.Load(), len(live))
	})()
	var waits errgroup.Group
	waits.SetLimit(parallelUploadWaits)
	for _, v := range volumes {
		waits.Go(func() error {
			_, err := node.WaitVolume(ctx, v.UUID, api.WaitVolume{Level: "object", TimeoutSeconds: longestVolumeWait.Seconds()})
			if err != nil && api.ReasonOf(err) != api.ReasonVolumeNotFound { // it may have been deleted meanwhile
				return err
			}
			if v.Trash == nil {
				uploaded.Add(1)
			}
			return nil
		})
	}
	if err := waits.Wait(); err != nil {
		return fmt.Errorf("only %d of %d volumes are known to be in the bucket: %w", uploaded.Load(), len(live), err)
	}
	return nil
}
