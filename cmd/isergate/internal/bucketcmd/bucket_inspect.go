package bucketcmd

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore"
)

func bucketInspectCommand(c *cli.Env) *cobra.Command {
	var verify bool
	var keys config.Encryption
	var at time.Time
	cmd := &cobra.Command{
		Use: "inspect URL", Short: "List the volumes of a bucket, without a gateway and without changing anything", Args: cobra.ExactArgs(1),
		Long: "List the volumes of a bucket, without a gateway and without changing anything.\n\n" + cmdshared.PastHelp,
		RunE: c.Does(func(ctx context.Context, args []string) error {
			c.DefaultToServiceEnvironment()
			defer c.CreateAsBucketOwner(args[0])() // opening a directory restores its missing folders
			var read gateway.ReadSoFar
			stop := cmdshared.MeterReads(c, &read)
			volumes, err := gateway.InspectBucketAt(ctx, args[0], at, verify, &read, keys)
			stop()
			if err != nil {
				return err
			}
			if err := c.Print(volumes, func(w io.Writer) { printBucket(w, volumes, keys != config.Encryption{}) }); err != nil {
				return err
			}
			if verify && len(volumes) == 0 {
				c.Warn("nothing to verify: the bucket has no volumes; check the URL and its prefix")
			} else if verify && at.IsZero() {
				reportDamage(ctx, c, args[0], volumes)
			}
			var refused []string
			for _, v := range volumes {
				switch {
				case v.Error != "" || len(v.Damaged) > 0: // reported below
				case v.Importing:
					c.Warn(`volume %s (%s) cannot be restored, because its import did not finish; if no site lists it, delete it with "isergate bucket purge --force"`, view.Dash(v.Name), v.UUID)
				case len(v.Obstacles) > 0:
					c.Warn("volume %s (%s) cannot be restored: %s", view.Dash(v.Name), v.UUID, strings.Join(v.Obstacles, "; "))
					if v.SizeBytes > 0 { // otherwise its creation was interrupted
						refused = append(refused, v.Name)
					}
				}
				if v.Purging && !at.IsZero() {
					c.Warn("volume %s was being purged at that time: to restore it, choose an earlier one", v.UUID)
				} else if v.Purging {
					c.Warn("the purge of volume %s is unfinished; if no gateway is running it, finish it with \"isergate bucket purge\"", v.UUID)
				}
				if v.CorruptGarbage > 0 {
					c.Warn("volume %s has %s that nothing needs any more", v.UUID, units.Count(v.CorruptGarbage, "corrupt object"))
				}
				if v.BeyondCut > 0 {
					c.Warn("volume %s: the readable log ends at %s; a restore cannot include %s beyond it", v.UUID, v.CutAt, units.Count(int64(v.BeyondCut), "object"))
				}
			}
			var damaged []error
			for _, v := range volumes {
				if v.Error != "" || len(v.Damaged) > 0 {
					damaged = append(damaged, fmt.Errorf("volume %s (%s) is damaged: %s", v.Name, v.UUID, strings.TrimSuffix(strings.Join(append(v.Damaged, v.Error), "; "), "; ")))
				}
			}
			if len(damaged) > 0 {
				for _, err := range damaged[1:] {
					c.Warn("%v", err)
				}
				return fmt.Errorf(`%w; for remedies, see "Why a restore is refused" in the manual`, damaged[0])
			}
			if verify && len(refused) > 0 {
				return fmt.Errorf(`%s cannot be restored: %s; see the warnings, or delete one that no site needs with "isergate bucket purge --force"`, units.Count(len(refused), "volume"), view.List(refused))
			}
			if verify && at.IsZero() { // a drill reads a past record, without a second listing of all versions
				if err := gateway.CheckSiteRecords(ctx, args[0]); err != nil {
					return err
				}
			}
			return cmdshared.CheckAuthenticated(c, volumes, keys != config.Encryption{}, verify)
		}),
	}
	cmd.Flags().StringVar(&keys.KeyFile, "key-file", "", "file with master keys, to authenticate encrypted volumes")
	cmd.Flags().StringVar(&keys.KeyCommand, "key-command", "", "shell command that prints the master keys")
	cmd.MarkFlagsMutuallyExclusive("key-file", "key-command")
	cmd.Flags().BoolVar(&verify, "verify", false, "read every object whole and check every checksum; report damage to the gateway named by --api or ISERGATE_API")
	cmdshared.AddPastFlag(cmd, &at)
	return cmd
}

func printBucket(w io.Writer, volumes []api.BucketVolume, keysGiven bool) {
	view.Row(w, "NAME", "UUID", "SIZE", "BLOCK", "EPOCH", "GENERATION", "LSN", "TIME", "OBJECTS", "BYTES", "MASTER KEY", "DELETED", "STATE")
	for _, v := range volumes {
		view.Row(w, view.Dash(v.Name), v.UUID, view.Size(v.SizeBytes), v.BlockSize, v.Epoch, v.Generation, v.LSN, view.When(v.Time), v.Objects, view.Size(v.Bytes), view.Dash(v.MasterKey), view.Yes(v.Deleted || v.Purging), view.StoredState(v, keysGiven))
	}
	printBucketLineage(w, volumes)
}

// printBucketHistory adds a table of the windows in a bucket, if it has any.
func printBucketHistory(w io.Writer, volumes []api.BucketVolume) {
	header := "\nVOLUME\tHISTORY\n"
	for _, v := range volumes {
		if v.History.Seconds > 0 {
			view.Row(w, header+v.Name, view.WindowOf(v.History))
			header = ""
		}
	}
}

// printBucketLineage adds tables of a bucket's snapshots and clones, if it has any.
func printBucketLineage(w io.Writer, volumes []api.BucketVolume) {
	var snapshots []api.Snapshot
	header := "\nCLONE\tORIGIN\n"
	for _, v := range volumes {
		if snapshots = append(snapshots, v.Snapshots...); v.Origin != nil {
			view.Row(w, header+v.Name, view.OriginOf(v.Origin))
			header = ""
		}
	}
	header = "\nVOLUME\tHOLDS\n"
	for _, v := range volumes {
		if len(v.Holds) > 0 {
			view.Row(w, header+v.Name, view.List(v.Holds))
			header = ""
		}
	}
	printBucketHistory(w, volumes)
	if len(snapshots) > 0 {
		fmt.Fprintln(w)
		view.PrintSnapshots(w, snapshots)
	}
}

// reportDamage has the gateway verify the volumes that an inspection of its bucket found damaged.
// An inspection needs no gateway, so only one that the user has named is contacted.
func reportDamage(ctx context.Context, c *cli.Env, url string, volumes []api.BucketVolume) {
	location, err := objectstore.ParseURL(url)
	if err != nil || !c.APIGiven() {
		return
	}
	node, err := c.Connect()
	if err != nil {
		return
	}
	defer node.Close()
	for _, v := range volumes {
		if v.Error == "" && len(v.Damaged) == 0 {
			continue
		}
		if served, err := node.Volume(ctx, v.UUID); err != nil || served.Bucket != location.String() {
			continue
		}
		if _, err := node.VerifyVolume(ctx, v.UUID); err != nil {
			c.Warn("%v", err)
		}
	}
}
