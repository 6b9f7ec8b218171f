package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

func (c *cli) snapshot() *cobra.Command {
	return group("snapshot", "Manage snapshots and their schedules",
		c.snapshotCreate(), c.snapshotList(), c.snapshotWait(), c.snapshotLabel(), c.snapshotDelete(), c.snapshotPrune(), c.snapshotDiff(), c.volumeRollback(), c.schedule())
}

// splitSnapshot reads VOLUME@SNAPSHOT, or the two as separate arguments.
func splitSnapshot(args ...string) (volume, snapshot string, err error) {
	volume, snapshot, _ = strings.Cut(strings.Join(args, "@"), "@")
	if volume == "" || snapshot == "" || strings.Contains(snapshot, "@") {
		err = api.Errorf(api.CodeInvalid, "invalid snapshot %q: use VOLUME@SNAPSHOT", strings.Join(args, " "))
	}
	return volume, snapshot, err
}

// splitVolumes reads a list of volumes with commas between them.
func splitVolumes(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' })
}

func (c *cli) snapshotCreate() *cobra.Command {
	cmd := &cobra.Command{
		Use: "create VOLUME[,VOLUME...] NAME", Short: "Take a snapshot of a volume, or of several at the same instant", Args: cobra.RangeArgs(1, 2),
		Long: `Take a crash-consistent snapshot, which holds every write acknowledged before the command. It works
while the bucket is unreachable, and is uploaded in order with the writes. Snapshots of several
volumes are consistent with each other.`,
	}
	wait := cmd.Flags().Bool("wait", false, "return when the snapshot is in the bucket, or with exit code 1 after this long")
	timeout := uploadTimeoutFlag(cmd)
	retain := cmd.Flags().Bool("retain", false, retainUsage)
	cmd.RunE = c.asks(func(ctx context.Context, node *api.Client, args []string) error {
		volumes, name, err := splitSnapshot(args...)
		if err != nil {
			return err
		}
		taken, err := node.CreateGroupSnapshot(ctx, api.CreateGroupSnapshot{Volumes: splitVolumes(volumes), Name: name, Retain: *retain})
		if err == nil && (*wait || *timeout != 0) {
			err = c.awaitSnapshots(ctx, node, taken, *timeout)
		}
		if err != nil {
			return err
		}
		return c.print(taken, func(w io.Writer) {
			for _, s := range taken {
				fmt.Fprintf(w, "Snapshot %s@%s created, at level %s.\n", s.Volume, s.Name, s.Level)
			}
		})
	})
	return cmd
}

func uploadTimeoutFlag(cmd *cobra.Command) *time.Duration {
	timeout := new(time.Duration)
	cmd.Flags().Var(newDuration(timeout, 0), "timeout", "stop waiting for the bucket after this long, with exit code 1; 0 is no limit")
	return timeout
}

// awaitSnapshots waits until the snapshots are in the bucket, and updates them.
func (c *cli) awaitSnapshots(ctx context.Context, node *api.Client, all []api.Snapshot, timeout time.Duration) (err error) {
	if timeout != 0 {
		var cancel context.CancelFunc
		ctx, cancel = withTimeout(ctx, timeout)
		defer cancel()
	}
	for i, s := range all {
		stop := c.volumeProgress(ctx, node, "snapshot", s.VolumeUUID)
		all[i], err = node.WaitSnapshot(ctx, s.VolumeUUID, s.UUID)
		stop()
		if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
			err = context.Cause(ctx)
		} else if err != nil && ctx.Err() != nil {
			err = errors.New("interrupted")
		}
		if err != nil {
			return fmt.Errorf("snapshot %s@%s was taken, but is not in the bucket yet: %w: see \"isergate volume show %[1]s\"", s.Volume, s.Name, err)
		} else if all[i].Damage != "" {
			return fmt.Errorf("snapshot %s@%s is damaged: %s: see \"isergate volume verify %[1]s\"", s.Volume, s.Name, all[i].Damage)
		}
	}
	return nil
}

func (c *cli) snapshotWait() *cobra.Command {
	cmd := &cobra.Command{Use: "wait VOLUME@SNAPSHOT", Short: "Wait until a snapshot is in the bucket", Args: cobra.RangeArgs(1, 2)}
	timeout := uploadTimeoutFlag(cmd)
	cmd.RunE = c.asks(func(ctx context.Context, node *api.Client, args []string) error {
		volume, name, err := splitSnapshot(args...)
		if err != nil {
			return err
		}
		s, err := node.Snapshot(ctx, volume, name)
		if err == nil {
			err = c.awaitSnapshots(ctx, node, []api.Snapshot{s}, *timeout)
		}
		if err != nil {
			return err
		}
		return c.done("Snapshot %s@%s is in the bucket.", s.Volume, s.Name)
	})
	return cmd
}

func (c *cli) snapshotList() *cobra.Command {
	cmd := &cobra.Command{
		Use: "list [VOLUME]", Short: "List snapshots, and whether each is in the bucket", Args: cobra.MaximumNArgs(1),
		Long: `List snapshots, oldest first. At LEVEL object, a snapshot is in the bucket.

FREES is an estimate of the data that only this snapshot holds, as garbage
collection last measured it; "isergate volume gc NAME --dry-run" measures it now. Deleting several can free
more than their sum, because they share data.`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) (err error) {
			var all []api.Snapshot
			if len(args) == 1 {
				all, err = node.Snapshots(ctx, args[0])
			} else {
				all, err = allSnapshots(ctx, node)
			}
			if err != nil && len(all) == 0 {
				return err
			}
			return errors.Join(c.print(all, func(w io.Writer) { printSnapshots(w, all) }), err)
		}),
	}
	return c.listsFromBucket(cmd, c.printStoredSnapshots)
}

// allSnapshots continues past a volume whose owner is unavailable.
func allSnapshots(ctx context.Context, node *api.Client) ([]api.Snapshot, error) {
	all := []api.Snapshot{}
	volumes, err := node.Volumes(ctx)
	var failures listFailures
	for _, v := range volumes {
		inFirstImport := v.State == "importing" && (v.Import == nil || v.Import.Snapshot == "")
		if inFirstImport || v.State == "deleting" || v.State == "available" && v.Snapshots == (api.VolumeSnapshots{}) {
			continue
		}
		some, failed := node.Snapshots(ctx, v.UUID)
		if all = append(all, some...); failed != nil && api.ReasonOf(failed) != api.ReasonVolumeNotFound { // deleted meanwhile
			failures.add(v, failed)
		}
	}
	return all, errors.Join(err, failures.err())
}

// listFailures groups the volumes whose snapshots could not be listed by cause.
type listFailures []listFailure

type listFailure struct {
	cause   string // the error, without the volume and numbers such as ports
	first   error
	volumes []string
}

func (all *listFailures) add(v api.Volume, err error) {
	cause := regexp.MustCompile(regexp.QuoteMeta(v.UUID)+`|\b`+regexp.QuoteMeta(v.Name)+`\b|\d+`).ReplaceAllString(err.Error(), "")
	for i := range *all {
		if f := &(*all)[i]; f.cause == cause {
			f.volumes = append(f.volumes, v.Name)
			return
		}
	}
	*all = append(*all, listFailure{cause, err, []string{v.Name}})
}

func (all *listFailures) err() (err error) {
	for _, f := range *all {
		err = errors.Join(err, fmt.Errorf("cannot list the snapshots of %s: %w", units.Names("volume", f.volumes), f.first))
	}
	return err
}

// shortList abbreviates a list of more than four names.
func shortList(names []string) string {
	if n := len(names); n > 4 {
		names = append(names[:3:3], fmt.Sprintf("%d more", n-3))
	}
	return list(names)
}

func printSnapshots(w io.Writer, all []api.Snapshot) {
	row(w, "SNAPSHOT", "CREATED", "SIZE", "FREES", "LEVEL", "SCHEDULE", "GROUP", "CLONES", "ATTACHED TO")
	trashed := 0
	for _, s := range all {
		if s.Trashed {
			trashed++
			continue
		}
		name := s.Volume + "@" + s.Name
		if s.Deleted {
			name += " (deleted)"
		} else if s.Damage != "" {
			name += " (damaged)"
		} else if s.Retain {
			name += " (retained)"
		}
		frees := "-"
		if s.FreesBytes != nil {
			frees = size(*s.FreesBytes)
		}
		row(w, name, when(&s.Created), size(s.SizeBytes), frees, s.Level, dash(s.Schedule), dash(fmt.Sprintf("%.8s", s.Group)), shortList(s.Clones), mappings(s.Mappings, false))
	}
	if trashed > 0 {
		fmt.Fprintf(w, "The trash keeps %s: see \"isergate volume list --deleted\".\n", units.Count(trashed, "deleted snapshot"))
	}
}

func (c *cli) snapshotDelete() *cobra.Command {
	return &cobra.Command{
		Use: "delete VOLUME@SNAPSHOT", Short: "Delete a snapshot; its clones are not affected", Args: cobra.RangeArgs(1, 2),
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			volume, name, err := splitSnapshot(args...)
			if err != nil {
				return err
			}
			if err := node.DeleteSnapshot(ctx, volume, name); err != nil {
				return err
			}
			if kept := keptCopy(ctx, node, "it"); kept != "" {
				return c.done("Snapshot %s@%s deleted.%s", volume, name, kept)
			}
			left, _ := node.Snapshots(ctx, volume) // only for the hint
			for _, s := range slices.Backward(left) {
				if s.Deleted && (s.Name == name || s.UUID == name) {
					return c.done("Snapshot %s@%s deleted. Its space stays in use until its clones are flattened or purged: %s.", volume, name, shortList(s.Clones))
				}
			}
			return c.done("Snapshot %s@%s deleted.", volume, name)
		}),
	}
}

func (c *cli) snapshotDiff() *cobra.Command {
	return &cobra.Command{
		Use: "diff VOLUME [FROM] TO", Short: "List the byte ranges that changed between two snapshots", Args: cobra.RangeArgs(1, 3),
		Long: `List the byte ranges that were written (data) or deallocated (zero) between two snapshots of a volume.
Without FROM, list all data of TO. The snapshots can also be given as VOLUME@FROM VOLUME@TO.`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			volume, from, to, err := diffArguments(args)
			if err != nil {
				return err
			}
			diff, err := node.DiffSnapshots(ctx, volume, from, to, 0)
			for err == nil && diff.NextOffset != 0 {
				earlier := diff.Ranges
				diff, err = node.DiffSnapshots(ctx, volume, diff.From, diff.To, diff.NextOffset)
				diff.Ranges = append(earlier, diff.Ranges...)
			}
			if err != nil {
				return err
			}
			return c.print(diff, func(w io.Writer) {
				row(w, "OFFSET", "LENGTH", "TYPE")
				for _, r := range diff.Ranges {
					kind := "data"
					if r.Zero {
						kind = "zero"
					}
					row(w, r.Offset, r.Length, kind)
				}
			})
		}),
	}
}

func diffArguments(args []string) (volume, from, to string, err error) {
	volume, _, joined := strings.Cut(args[0], "@")
	if !joined {
		args = args[1:]
	}
	valid := len(args) == 1 || len(args) == 2
	for _, arg := range args {
		from, to = to, strings.TrimPrefix(arg, volume+"@")
		valid = valid && to != "" && !strings.Contains(to, "@")
	}
	if !valid {
		err = api.Errorf(api.CodeInvalid, "a diff takes one or two snapshots of the same volume: use VOLUME [FROM] TO")
	}
	return volume, from, to, err
}

func originOf(o *api.Origin) string {
	if o.Deleted {
		return o.Volume + "@" + o.Snapshot + " (volume deleted)"
	}
	return o.Volume + "@" + o.Snapshot
}

func printLineage(w io.Writer, v api.Volume) {
	if v.Import != nil {
		row(w, "Import", importSummary(v.Import))
	} else if u := v.UnfinishedImport; u != nil && u.Source != "" {
		row(w, "Import", fmt.Sprintf("unfinished, from %q", u.Source))
	}
	if v.Origin != nil {
		row(w, "Origin", originOf(v.Origin))
	}
	if v.History.Seconds > 0 {
		row(w, "History", windowOf(v.History))
	}
	if s := v.Snapshots; s.Count > 0 {
		row(w, "Snapshots", fmt.Sprintf("%d; the latest is %s, of %s", s.Count, s.Latest, when(s.LatestTime)))
	}
	if v.Snapshots.Damaged > 0 {
		row(w, "Damaged snapshots", fmt.Sprintf(`%d: see "isergate snapshot list %s"`, v.Snapshots.Damaged, v.Name))
	}
	if s := v.Snapshots; s.Clones > 0 {
		row(w, "Clones", api.AndTrash(fmt.Sprint(s.Clones-s.TrashedClones), s.TrashedClones))
	}
}

// printBucketLineage adds tables of a bucket's snapshots and clones, if it has any.
func printBucketLineage(w io.Writer, volumes []api.BucketVolume) {
	var snapshots []api.Snapshot
	header := "\nCLONE\tORIGIN\n"
	for _, v := range volumes {
		if snapshots = append(snapshots, v.Snapshots...); v.Origin != nil {
			row(w, header+v.Name, originOf(v.Origin))
			header = ""
		}
	}
	header = "\nVOLUME\tHOLDS\n"
	for _, v := range volumes {
		if len(v.Holds) > 0 {
			row(w, header+v.Name, list(v.Holds))
			header = ""
		}
	}
	printBucketHistory(w, volumes)
	if len(snapshots) > 0 {
		fmt.Fprintln(w)
		printSnapshots(w, snapshots)
	}
}
