package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/units"
)

func (c *cli) bucketCopy() *cobra.Command {
	var job gateway.BucketCopy
	var volumes []string
	cmd := &cobra.Command{
		Use: "copy FROM TO", Short: "Copy all volumes to another directory or S3 bucket", Args: cobra.ExactArgs(2),
		Long: `Copy all volumes from one bucket URL to another, and read each object back. The command needs no
gateway and no master key. The source may be in use: the copy holds at least what had been uploaded
when the command began. Repeat the command to resume or update a copy.

No data in the destination is replaced or deleted, and an earlier copy stays restorable if the update is
interrupted. To move running volumes to the copy, follow with "isergate bucket repoint". A copy of all
volumes includes the site's record, for "isergate recovery rebuild".

` + pastHelp,
		RunE: c.does(func(ctx context.Context, args []string) error {
			c.defaultToServiceEnvironment()
			job.From, job.To = args[0], args[1]
			defer c.createAsBucketOwner(job.To)()
			stop := c.meter(func() reading {
				if done, total := job.Progress(); done < total {
					return reading{text: fmt.Sprintf("copy: %s of %s", size(done), size(total)), done: done, left: total - done, unit: "bytes"}
				}
				return reading{text: "copy: comparing the buckets"}
			})
			result, err := job.RunOn(ctx, volumes...)
			stop()
			if err != nil {
				return err
			}
			err = c.print(result, func(w io.Writer) {
				row(w, "NAME", "UUID", "LSN", "VERIFIED")
				for _, v := range result.Volumes {
					row(w, dash(v.Name), v.UUID, v.LSN, yes(v.Error == "" && v.Obstacle == ""))
				}
				fmt.Fprintf(w, "Copied %s and verified %s; already present: %d.\n", units.Count(result.ObjectsCopied, "object"), size(result.Bytes), result.ObjectsPresent)
				if result.SiteRecords > 0 {
					fmt.Fprintf(w, "Copied %s.\n", units.Count(result.SiteRecords, "site record"))
				}
			})
			if len(result.Volumes) == 0 && len(volumes) > 0 {
				c.warn("the selected volumes are purged, so the copy has only the record of that; for their data, use --at with an earlier time and an empty destination")
			}
			next := `check the source with "isergate bucket inspect --verify", and repeat the copy`
			if !job.At.IsZero() {
				next = `find an earlier time with "isergate bucket inspect --at", and copy that to an empty destination`
			}
			for _, v := range result.Volumes {
				if v.Error != "" {
					err = errors.Join(err, fmt.Errorf("volume %s (%s) is incomplete: %s: %s", dash(v.Name), v.UUID, v.Error, next))
				} else if v.Obstacle != "" {
					c.warn("volume %s (%s) was copied, but cannot be restored: %s", v.Name, v.UUID, v.Obstacle)
				} else if v.LeftOut > 0 {
					c.warn("volume %s: left out %s beyond the end of the log, which is normal during uploads", v.UUID, units.Count(int64(v.LeftOut), "object"))
				}
			}
			if result.RecordError != "" {
				err = errors.Join(err, errors.New(result.RecordError))
			}
			return err
		}),
	}
	addPastFlag(cmd, &job.At)
	flags, to := cmd.Flags(), &job.Destination
	flags.StringArrayVar(&volumes, "volume", nil, "copy only the volume with this `UUID`; repeat it for several, and for a clone's ancestors")
	flags.BoolVar(&job.Verify, "verify", false, "also compare the content of objects that are already in the destination")
	flags.BoolVar(&job.Force, "force", false, "accept a destination that another site uses")
	flags.BoolVar(&to.SingleWriter, "single-writer", false, "accept a destination without conditional writes")
	flags.StringVar(&to.Upload.StorageClass, "storage-class", "", "S3 storage class of the copied objects")
	flags.StringVar(&to.Upload.SSE, "sse", "", "server-side encryption: AES256, aws:kms or aws:kms:dsse")
	flags.StringVar(&to.Upload.KMSKeyID, "sse-kms-key-id", "", "KMS key for --sse")
	return cmd
}
