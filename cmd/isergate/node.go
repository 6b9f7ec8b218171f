package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
)

func eventLine(e api.Event) string {
	return fmt.Sprintf("%s %s %s %s %s", when(&e.Time), e.Severity, e.Type, dash(e.Volume), api.ReadableURLs(e.Text))
}

// forecast says how a backlog goes on, and whose loss would lose it.
func forecast(f api.Forecast, who string) string {
	text := fmt.Sprintf("a loss of %s would lose the last %s", who, duration(&f.RPOSeconds))
	if f.RPOSeconds == 0 {
		text = "all acknowledged writes are in the bucket"
	}
	switch {
	case f.FullInSeconds != nil:
		text += fmt.Sprintf("; full in %s at this rate, then writes wait", duration(f.FullInSeconds))
	case f.DrainedInSeconds != nil && f.RPOSeconds > 0:
		text += fmt.Sprintf("; drained in %s at this rate", duration(f.DrainedInSeconds))
	case f.WriteBytesPerSecond == nil && f.RPOSeconds > 0:
		text += "; no estimate yet"
	}
	if f.WriteBytesPerSecond != nil && f.DestageBytesPerSecond != nil {
		text += fmt.Sprintf(" (written %s/s, uploaded %s/s)", size(int64(*f.WriteBytesPerSecond)), size(int64(*f.DestageBytesPerSecond)))
	}
	return text
}

// duration prints seconds in two units at most.
func duration(seconds *float64) string {
	if seconds == nil {
		return "-"
	}
	d := time.Duration(*seconds * float64(time.Second))
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%d days", d/(24*time.Hour))
	case d >= time.Hour:
		return strings.TrimSuffix(d.Round(time.Minute).String(), "0s")
	case d >= time.Second:
		return d.Round(time.Second).String()
	}
	return d.Round(time.Millisecond).String()
}

// destageLimit says how fast destage may be.
func destageLimit(l api.DestageLimit) string {
	text := "unlimited"
	if l.BytesPerSecond > 0 {
		text = size(l.BytesPerSecond) + "/s"
	}
	if l.Until != nil {
		text += strings.TrimRight(" until "+l.Until.Format("2006-01-02 15:04 -07:00")+" "+l.TimeZone, " ")
	}
	if l.Window != "" {
		text += " (" + l.Window + ")"
	}
	return text
}

func (c *cli) bucket() *cobra.Command {
	var verify bool
	var keys config.Encryption
	var at time.Time
	cmd := &cobra.Command{
		Use: "inspect URL", Short: "List the volumes of a bucket, without a gateway and without changing anything", Args: cobra.ExactArgs(1),
		Long: "List the volumes of a bucket, without a gateway and without changing anything.\n\n" + pastHelp,
		RunE: c.does(func(ctx context.Context, args []string) error {
			c.defaultToServiceEnvironment()
			defer c.createAsBucketOwner(args[0])() // opening a directory restores its missing folders
			var read gateway.ReadSoFar
			stop := c.meterReads(&read)
			volumes, err := gateway.InspectBucketAt(ctx, args[0], at, verify, &read, keys)
			stop()
			if err != nil {
				return err
			}
			if err := c.print(volumes, func(w io.Writer) { printBucket(w, volumes, keys != config.Encryption{}) }); err != nil {
				return err
			}
			if verify && len(volumes) == 0 {
				c.warn("nothing to verify: the bucket has no volumes; check the URL and its prefix")
			} else if verify && at.IsZero() {
				c.reportDamage(ctx, args[0], volumes)
			}
			var refused []string
			for _, v := range volumes {
				if len(v.Obstacles) > 0 && v.Error == "" && len(v.Damaged) == 0 {
					c.warn("volume %s (%s) cannot be restored: %s", dash(v.Name), v.UUID, strings.Join(v.Obstacles, "; "))
					if v.SizeBytes > 0 { // otherwise its creation was interrupted
						refused = append(refused, v.Name)
					}
				}
				if v.Purging && !at.IsZero() {
					c.warn("volume %s was being purged at that time: to restore it, choose an earlier one", v.UUID)
				} else if v.Purging {
					c.warn("the purge of volume %s is unfinished; if no gateway is running it, finish it with \"isergate bucket purge\"", v.UUID)
				}
				if v.CorruptGarbage > 0 {
					c.warn("volume %s has %s that nothing needs any more", v.UUID, units.Count(v.CorruptGarbage, "corrupt object"))
				}
				if v.BeyondCut > 0 {
					c.warn("volume %s: the readable log ends at %s; a restore cannot include %s beyond it", v.UUID, v.CutAt, units.Count(int64(v.BeyondCut), "object"))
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
					c.warn("%v", err)
				}
				return fmt.Errorf(`%w; for remedies, see "Why a restore is refused" in the manual`, damaged[0])
			}
			if verify && len(refused) > 0 {
				return fmt.Errorf("%s cannot be restored: %s", units.Count(len(refused), "volume"), list(refused))
			}
			if verify && at.IsZero() { // a drill reads a past record, without a second listing of all versions
				if err := gateway.CheckSiteRecords(ctx, args[0]); err != nil {
					return err
				}
			}
			return c.checkAuthenticated(volumes, keys != config.Encryption{}, verify)
		}),
	}
	cmd.Flags().StringVar(&keys.KeyFile, "key-file", "", "file with master keys, to authenticate encrypted volumes")
	cmd.Flags().StringVar(&keys.KeyCommand, "key-command", "", "shell command that prints the master keys")
	cmd.MarkFlagsMutuallyExclusive("key-file", "key-command")
	cmd.Flags().BoolVar(&verify, "verify", false, "read every object whole and check every checksum; report damage to the gateway named by --api or ISERGATE_API")
	addPastFlag(cmd, &at)
	return group("bucket", "Set up, inspect, copy, purge and switch buckets", cmd, c.bucketCopy(), c.bucketPurge(), c.bucketRepoint(),
		c.bucketPolicy(), c.bucketLifecycle())
}

// inspected says how far an inspection is.
func inspected(read *gateway.ReadSoFar) string {
	return fmt.Sprintf("inspect: %s from the bucket so far, %s", units.Count(read.Reads.Load(), "read"), size(read.Bytes.Load()))
}

func printBucket(w io.Writer, volumes []api.BucketVolume, keysGiven bool) {
	row(w, "NAME", "UUID", "SIZE", "BLOCK", "EPOCH", "GENERATION", "LSN", "TIME", "OBJECTS", "BYTES", "MASTER KEY", "DELETED", "STATE")
	for _, v := range volumes {
		row(w, dash(v.Name), v.UUID, size(v.SizeBytes), v.BlockSize, v.Epoch, v.Generation, v.LSN, when(v.Time), v.Objects, size(v.Bytes), dash(v.MasterKey), yes(v.Deleted || v.Purging), storedState(v, keysGiven))
	}
	printBucketLineage(w, volumes)
}

func storedState(v api.BucketVolume, keysGiven bool) string {
	switch {
	case v.Error != "" || len(v.Damaged) > 0:
		return "damaged"
	case v.Purging:
		return "purging"
	case len(v.Obstacles) > 0:
		return "not restorable"
	case v.BeyondCut > 0:
		return "incomplete"
	case keysGiven && v.Encrypted && !v.Authenticated:
		return "wrong key"
	}
	return "ok"
}
