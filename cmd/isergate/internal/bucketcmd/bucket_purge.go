package bucketcmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore"
)

func bucketPurgeCommand(c *cli.Env) *cobra.Command {
	var job gateway.BucketPurge
	cmd := &cobra.Command{
		Use: "purge [URL] UUID", Short: "Delete the data of a deleted volume, or finish an interrupted purge", Args: cobra.RangeArgs(1, 2),
		Long: `Delete the objects and snapshots of a volume that was deleted without --purge, or whose purge was
interrupted. "isergate bucket inspect" lists both. This cannot be undone. Data that clones need is kept.

URL defaults to the gateway's configured bucket. With a URL the command needs no gateway. It needs
no master key, and can be repeated.

A volume that the bucket does not record as deleted is refused. Use --force if its gateway is lost,
or if it was deleted while the bucket was unreachable. First make sure that no
site uses the volume: a gateway that still serves it is fenced, and its data is gone. --force also
overrides protection and retained snapshots, unless the gateway named by --api has the volume, or is
the standby of a site that still reports it.`,
		RunE: c.Does(func(ctx context.Context, args []string) error {
			c.DefaultToServiceEnvironment()
			job.URL, job.UUID = args[0], args[len(args)-1]
			if len(args) == 1 {
				if strings.Contains(args[0], "://") {
					return api.Errorf(api.CodeInvalid, `the volume's UUID is missing after the URL: see "isergate bucket inspect URL"`)
				}
				var err error
				if job.URL, err = configuredBucket(ctx, c); err != nil {
					return fmt.Errorf("cannot ask the gateway for its bucket; name the bucket's URL before the UUID: %w", err)
				}
			}
			if err := refuseListed(ctx, c, job.URL, job.UUID); err != nil {
				return err
			}
			defer c.CreateAsBucketOwner(job.URL)()
			stop := c.Progress(func() string { return "purge: deleting objects" })
			done, err := job.Run(ctx)
			stop()
			if err != nil {
				return err
			}
			return c.Print(done, func(w io.Writer) {
				fmt.Fprintf(w, "Purged volume %s from %s: deleted %s. Its tombstones, and any data that clones need, keep %s.\n",
					done.UUID, job.URL, units.Count(done.ObjectsDeleted, "object"), view.Size(done.BytesKept))
			})
		}),
	}
	flags := cmd.Flags()
	flags.BoolVar(&job.Force, "force", false, "purge a volume that has holds, or is not recorded as deleted because its gateway is lost or left no record")
	flags.BoolVar(&job.Options.SingleWriter, "single-writer", false, "accept a bucket without conditional writes")
	flags.StringVar(&job.Options.Upload.SSE, "sse", "", "server-side encryption of the tombstones: AES256, aws:kms or aws:kms:dsse")
	flags.StringVar(&job.Options.Upload.KMSKeyID, "sse-kms-key-id", "", "KMS key for --sse")
	return cmd
}

func configuredBucket(ctx context.Context, c *cli.Env) (string, error) {
	node, err := c.Connect()
	if err != nil {
		return "", err
	}
	defer node.Close()
	status, err := node.Status(ctx)
	return status.Bucket.URL, err
}

// refuseListed catches --force on a volume of the gateway at hand. Without a gateway it does nothing.
func refuseListed(ctx context.Context, c *cli.Env, url, volume string) error {
	node, err := c.Connect()
	if err != nil {
		return nil
	}
	defer node.Close()
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	volumes, _ := node.Volumes(ctx)
	location, _ := objectstore.ParseURL(url) // the purge reports invalid arguments
	id, _ := uuid.Parse(volume)
	for _, v := range volumes {
		if v.UUID == id.String() && v.Protected { // at any URL, which may be another address of its bucket
			return api.ErrProtected("purge", v.Name)
		}
		if v.UUID == id.String() && v.Bucket == location.String() {
			return api.Errorf(api.CodeConflict, "volume %s (%s) was not purged, because the gateway still has it: run \"isergate volume delete %s --purge\"", v.Name, v.UUID, v.Name)
		}
	}
	site, _ := node.Standby(ctx)
	return refuseFollowed(site, location.String(), id)
}

// refuseFollowed refuses a volume that a running site has just reported, or that waits for a promotion.
func refuseFollowed(s api.Standby, url string, id uuid.UUID) error {
	live := s.HandedOver || s.ReportAgeSeconds != nil && *s.ReportAgeSeconds < 90
	for _, v := range s.Volumes {
		if live && v.UUID == id.String() && v.Error == "" && (slices.Contains(s.Buckets, url) || s.MirrorOf == url) {
			return api.Errorf(api.CodeConflict, "volume %s (%s) was not purged, because this gateway is the standby of a site that still has it: delete it at the active site", v.Name, v.UUID)
		}
	}
	return nil
}
