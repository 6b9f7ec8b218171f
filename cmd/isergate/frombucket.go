package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/gateway/units"
)

// bucketSource has the flags with which a command reads a bucket instead of asking a gateway.
type bucketSource struct {
	url  string
	keys config.Encryption
	at   time.Time // of the bucket's versions
}

// orFromBucket adds --from, with which cmd runs read. The flags that it names need --from.
func (c *cli) orFromBucket(cmd *cobra.Command, s *bucketSource, read func(ctx context.Context, args []string) error, needFrom ...string) {
	cmd.Flags().StringVar(&s.url, "from", "", "read the bucket or mirror at this `URL`, without a gateway")
	ask := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if cmd.Flags().Changed("from") {
			c.defaultToServiceEnvironment()
			return c.does(read)(cmd, args)
		}
		if i := slices.IndexFunc(needFrom, cmd.Flags().Changed); i >= 0 {
			return fmt.Errorf("--%s needs --from", needFrom[i])
		}
		return ask(cmd, args)
	}
}

func addKeyFlags(cmd *cobra.Command, keys *config.Encryption) {
	cmd.Flags().StringVar(&keys.KeyFile, "key-file", "", "file with the site's master keys")
	cmd.Flags().StringVar(&keys.KeyCommand, "key-command", "", "shell command that prints the master keys")
	cmd.MarkFlagsMutuallyExclusive("key-file", "key-command")
}

// listsFromBucket adds the flags with which a list command shows the volumes of a bucket.
func (c *cli) listsFromBucket(cmd *cobra.Command, show func(all []api.BucketVolume, args []string) error) *cobra.Command {
	var s bucketSource
	addKeyFlags(cmd, &s.keys)
	cmd.Flags().Var((*pastFlag)(&s.at), "at", "with --from, read a versioned bucket as it was at this time")
	c.orFromBucket(cmd, &s, func(ctx context.Context, args []string) error {
		defer c.createAsBucketOwner(s.url)() // opening a directory restores its missing folders
		var read gateway.ReadSoFar
		stop := c.meterReads(&read)
		all, err := gateway.InspectBucketAt(ctx, s.url, s.at, false, &read, s.keys)
		if stop(); err != nil {
			return err
		}
		if len(all) == 0 {
			c.warn("the bucket has no volumes: check the URL and its prefix")
		}
		if err := show(all, args); err != nil {
			return err
		}
		return c.checkAuthenticated(all, s.keys != config.Encryption{}, false)
	}, "key-file", "key-command", "at")
	return cmd
}

func (c *cli) meterReads(read *gateway.ReadSoFar) (stop func()) {
	return c.meter(func() reading { return reading{text: inspected(read), done: read.Bytes.Load(), unit: "bytes"} })
}

func (c *cli) printStoredVolumes(all []api.BucketVolume, _ []string) error {
	slices.SortStableFunc(all, func(x, y api.BucketVolume) int { return cmp.Compare(x.Name, y.Name) })
	return c.print(all, func(w io.Writer) {
		row(w, "NAME", "SIZE", "STATE", "LAST UPLOAD", "SNAPSHOTS", "HISTORY FROM", "MASTER KEY", "UUID")
		for _, v := range all {
			state, history := storedState(v, false), "-"
			if v.Deleted {
				state += ", deleted"
			}
			if !v.History.Start.IsZero() {
				history = when(new(v.History.Start.Add(time.Second - 1)))
			}
			snapshots := slices.DeleteFunc(v.Snapshots, func(s api.Snapshot) bool { return s.Deleted })
			row(w, dash(v.Name), size(v.SizeBytes), state, when(v.Time), len(snapshots), history, dash(v.MasterKey), v.UUID)
		}
	})
}

func (c *cli) printStoredSnapshots(all []api.BucketVolume, args []string) error {
	if len(args) == 1 {
		all = slices.DeleteFunc(all, func(v api.BucketVolume) bool { return v.Name != args[0] && v.UUID != args[0] })
		if len(all) == 0 {
			return api.Errorf(api.CodeNotFound, `the bucket has no volume %q: see "isergate volume list --from URL"`, args[0]).Because(api.ReasonVolumeNotFound)
		}
	}
	snapshots := []api.Snapshot{}
	for _, v := range all {
		if snapshots = append(snapshots, v.Snapshots...); v.Error != "" {
			c.warn("volume %s is damaged, so it may have more snapshots: %s", cmp.Or(v.Name, v.UUID), v.Error)
		}
	}
	return c.print(snapshots, func(w io.Writer) { printSnapshots(w, snapshots) })
}

func (c *cli) openBucket(ctx context.Context, s *bucketSource) (*gateway.BucketReader, error) {
	defer c.createAsBucketOwner(s.url)() // opening a directory restores its missing folders
	return gateway.OpenBucketReader(ctx, s.url, s.keys)
}

func (c *cli) printStoredHistory(ctx context.Context, s *bucketSource, name string) error {
	r, err := c.openBucket(ctx, s)
	if err != nil {
		return err
	}
	defer r.Close()
	stop := c.meterReads(&r.Read)
	t, snapshots, err := r.Timeline(ctx, name)
	if stop(); err != nil {
		return err
	}
	return c.print(t, func(w io.Writer) {
		if t.Window.Seconds == 0 {
			fmt.Fprintf(w, "The bucket has no history of volume %s.\n", t.Volume)
			return
		}
		row(w, "Window", windowOf(t.Window))
		row(w, "Last upload", when(&t.Window.End))
		if len(t.Writes) > 0 {
			fmt.Fprintln(w)
			printWrites(w, t, snapshots)
		}
	})
}

// exportFromBucket writes a volume, a snapshot or a past state without a gateway.
func (c *cli) exportFromBucket(ctx context.Context, s *bucketSource, name, path string, f *exportFlags) error {
	state := gateway.StoredState{Since: f.since}
	state.Volume, state.Snapshot, _ = strings.Cut(name, "@")
	if strings.HasSuffix(name, "@") {
		return api.Errorf(api.CodeInvalid, "invalid snapshot %q: use VOLUME@SNAPSHOT", name)
	}
	at, err := f.at.in(api.Volume{})
	if err != nil {
		return err
	}
	if at != nil && at.IsZero() { // it would select the present
		return api.Errorf(api.CodeInvalid, "--at: the time is out of reach")
	} else if at != nil {
		state.At = *at
	}
	r, err := c.openBucket(ctx, s)
	if err != nil {
		return err
	}
	defer r.Close()
	stop := c.progress(func() string { return "export " + name + ": reading the map, " + size(r.Read.Bytes.Load()) + " so far" })
	disk, err := r.Export(ctx, state, func(d gateway.StoredDisk) error {
		stop()
		stop = func() {}
		return c.writeStored(ctx, d, name, path, f)
	})
	if stop(); api.ReasonOf(err) == api.ReasonKeyMissing && strings.HasSuffix(err.Error(), "configuration") {
		return fmt.Errorf("%w, which here is --key-file", err)
	} else if err != nil {
		return fmt.Errorf("export failed: %w", err)
	}
	if disk.FromVersions {
		c.note("this state comes from the bucket's versions, as they were at %s", exactly(state.At))
	}
	if disk.Hole != "" {
		c.warn("later writes are left out, because %s is still being uploaded, or is lost", disk.Hole)
	}
	return c.printExported(exported{AsOf: disk.Time, SnapshotUUID: disk.Snapshot.UUID, DownloadedBytes: r.Read.Bytes.Load()}, name, path)
}

func (c *cli) writeStored(ctx context.Context, d gateway.StoredDisk, name, path string, f *exportFlags) (err error) {
	origin := diskimage.Origin{Name: cmp.Or(d.Volume, d.VolumeUUID)}
	if d.Snapshot.UUID != "" {
		origin = exportOrigin(d.Snapshot)
	}
	if err := diskimage.CheckReplace(path, f.format, origin.SnapshotUUID); err != nil && path != "-" {
		return api.Errorf(api.CodeConflict, "%w", err)
	}
	var backing *diskimage.Backing
	if f.since != "" {
		if backing, err = c.earlierExport(ctx, path, f.backing, d.Since); err != nil {
			return err
		}
	}
	if d.Changes.DataBytes >= int64(units.MiB) {
		c.note("this reads %s of data from the bucket, which may charge for downloads", size(d.Changes.DataBytes))
	}
	stop := c.meter(func() reading {
		done, total := d.Progress()
		if done == total {
			return reading{text: "export " + name + ": finishing the image"}
		}
		return readingOf("export "+name+": ", api.Operation{Done: done, Total: total, Unit: "bytes"})
	})
	switch {
	case path == "-":
		err = c.writeStdout(ctx, d.Source)
	case backing != nil:
		err = d.Changes.WriteQcow2(ctx, backing, origin)
	case f.format == diskimage.Qcow2:
		err = d.Changes.WriteFullQcow2(ctx, path, origin)
	default:
		err = d.Changes.WriteFile(ctx, path)
	}
	if stop(); err == nil && path != "-" && f.format == diskimage.Raw {
		c.recordExport(ctx, name, path, origin)
	}
	return err
}
