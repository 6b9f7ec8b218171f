package bucketcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
)

func bucketCopyCommand(c *cli.Env) *cobra.Command {
	var job gateway.BucketCopy
	var options gateway.CopyOptions
	var file string
	cmd := &cobra.Command{
		Use: "copy FROM TO", Short: "Copy all volumes to another directory or S3 bucket", Args: cobra.ExactArgs(2),
		Long: `Copy all volumes from one bucket URL to another, and read each object back. The command needs no
gateway and no master key. The source may be in use: the copy holds at least what had been uploaded
when the command began. Repeat the command to resume or update a copy.

No data in the destination is replaced or deleted, and an earlier copy stays restorable if the update is
interrupted. To move running volumes to the copy, follow with "isergate bucket repoint". A copy of all
volumes includes the site's record, for "isergate recovery rebuild".

` + cmdshared.PastHelp + `

With --at, the command first prints its price. If both buckets have the same endpoint, the store copies
the objects, and its checksums prove the result. With --first, a rebuild can serve the named volumes
while the others are still being copied.`,
		RunE: c.Does(func(ctx context.Context, args []string) error {
			c.DefaultToServiceEnvironment()
			job.From, job.To = args[0], args[1]
			if !job.At.IsZero() {
				var err error
				if options.Prices, err = configuredPrices(c, file); err != nil {
					return err
				}
			}
			var estimated atomic.Bool
			options.FirstCopied = func(volumes []gateway.CopiedVolume) { noteFirstCopied(c, volumes) }
			options.Estimated = func(e gateway.CopyEstimate) {
				if estimated.Store(true); !options.DryRun {
					c.Note("%s", describeEstimate(e, job.At))
				}
			}
			defer c.CreateAsBucketOwner(job.To)()
			stop := c.Meter(func() cli.Reading {
				if done, total := job.Progress(); done < total {
					return cli.Reading{Text: fmt.Sprintf("copy: %s of %s", view.Size(done), view.Size(total)), Done: done, Left: total - done, Unit: "bytes"}
				}
				if n := job.Compared(); n > 0 && !estimated.Load() {
					return cli.Reading{Text: "copy: listed " + units.Count(n, "volume")}
				}
				return cli.Reading{Text: "copy: comparing the buckets"}
			})
			result, err := job.RunWith(ctx, options)
			stop()
			if err != nil {
				return err
			}
			if options.DryRun {
				return c.Print(result.Estimate, func(w io.Writer) { fmt.Fprintf(w, "Dry run: %s.\n", describeEstimate(*result.Estimate, job.At)) })
			}
			err = c.Print(result, func(w io.Writer) {
				view.Row(w, "NAME", "UUID", "LSN", "VERIFIED")
				for _, v := range result.Volumes {
					view.Row(w, view.Dash(v.Name), v.UUID, v.LSN, view.Yes(v.Error == "" && v.Obstacle == ""))
				}
				fmt.Fprintf(w, "Copied %s and verified %s; already present: %d.\n", units.Count(result.ObjectsCopied, "object"), view.Size(result.Bytes), result.ObjectsPresent)
				if result.BytesInStore > 0 {
					fmt.Fprintf(w, "The store copied %s of that by itself, and its checksums match.\n", view.Size(result.BytesInStore))
				}
				if result.SiteRecords > 0 {
					fmt.Fprintf(w, "Copied %s.\n", units.Count(result.SiteRecords, "site record"))
				}
			})
			if len(result.Volumes) == 0 && len(options.Volumes) > 0 {
				c.Warn("the selected volumes are purged, so the copy has only the record of that; for their data, use --at with an earlier time and an empty destination")
			}
			next := `check the source with "isergate bucket inspect --verify", and repeat the copy`
			if !job.At.IsZero() {
				next = `find an earlier time with "isergate bucket inspect --at", and copy that to an empty destination`
			}
			for _, v := range result.Volumes {
				if v.Error != "" {
					err = errors.Join(err, fmt.Errorf("volume %s (%s) is incomplete: %s: %s", view.Dash(v.Name), v.UUID, v.Error, next))
				} else if v.Obstacle != "" {
					c.Warn("volume %s (%s) was copied, but cannot be restored: %s", v.Name, v.UUID, v.Obstacle)
				} else if v.InUse {
					c.Note("volume %s was copied earlier and has been restored since, so it is left as it is", v.Name)
				} else if v.LeftOut > 0 {
					c.Warn("volume %s: left out %s beyond the end of the log, which is normal during uploads", v.UUID, units.Count(int64(v.LeftOut), "object"))
				}
			}
			if result.RecordError != "" {
				err = errors.Join(err, errors.New(result.RecordError))
			}
			return err
		}),
	}
	cmdshared.AddPastFlag(cmd, &job.At)
	flags, to := cmd.Flags(), &job.Destination
	flags.StringArrayVar(&options.Volumes, "volume", nil, "copy only the volume with this `UUID`; repeat it for several, and for a clone's ancestors")
	flags.BoolVar(&job.Verify, "verify", false, "also compare the content of objects that are already in the destination; with --at, download and check all data")
	flags.StringSliceVar(&options.First, "first", nil, "with --at, copy these `VOLUMES` before the others: names or UUIDs, separated by commas")
	flags.BoolVar(&options.DryRun, "dry-run", false, "with --at, print the size and the price, and copy no volume")
	flags.StringVar(&file, "config", "", "with --at, take the prices from this configuration `FILE` (default: "+cli.PackagedConfig+", if it exists)")
	flags.BoolVar(&job.Force, "force", false, "accept a destination that another site uses")
	flags.BoolVar(&to.SingleWriter, "single-writer", false, "accept a destination without conditional writes")
	flags.StringVar(&to.Upload.StorageClass, "storage-class", "", "S3 storage class of the copied objects")
	flags.StringVar(&to.Upload.SSE, "sse", "", "server-side encryption: AES256, aws:kms or aws:kms:dsse")
	flags.StringVar(&to.Upload.KMSKeyID, "sse-kms-key-id", "", "KMS key for --sse")
	return cmd
}

// configuredPrices returns the prices of a node's file and site. A fault in the default file does not stop a recovery.
func configuredPrices(c *cli.Env, file string) (config.Cost, error) {
	if file == "" && !cli.Exists(cli.PackagedConfig) {
		return config.Cost{}, nil
	}
	settings, err := cli.LoadConfig(cmp.Or(file, cli.PackagedConfig), config.Flags{})
	if err == nil {
		settings, _, err = gateway.WithSiteSettings(settings)
	}
	if err != nil && file == "" {
		c.Warn("the estimate uses the default prices: %v", err)
		return config.Cost{}, nil
	}
	return settings.Cost, err
}

func describeEstimate(e gateway.CopyEstimate, at time.Time) string {
	text := fmt.Sprintf("the state of %s needs %s in %s", view.Exactly(at), view.Size(e.Bytes), units.Count(e.Objects, "object"))
	if e.BytesInStore > 0 {
		text += fmt.Sprintf(". The store copies %s by itself", view.Size(e.BytesInStore))
	}
	if rest := e.Bytes - e.BytesInStore; rest > 0 {
		text += fmt.Sprintf(". This machine downloads, uploads and reads back %s, because %s", view.Size(rest), e.WhyDownload)
	}
	return text + fmt.Sprintf(". That costs about %s %s, and then %s %[2]s a month for storage", money(e.Price), e.Currency, money(e.Storage))
}

func noteFirstCopied(c *cli.Env, volumes []gateway.CopiedVolume) {
	var ready []string
	for _, v := range volumes {
		if fault := v.Error + v.Obstacle; fault != "" {
			c.Warn("volume %s (%s) cannot be served: %s", view.Dash(v.Name), v.UUID, fault)
		} else {
			ready = append(ready, v.Name)
		}
	}
	if len(ready) > 0 {
		c.Note(`%s can be served: run "isergate recovery rebuild" on the copy now, and again when this command has ended`, units.Names("volume", ready))
	}
}
