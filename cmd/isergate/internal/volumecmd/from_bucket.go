package volumecmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/gateway/units"
)

func printStoredVolumes(c *cli.Env, all []api.BucketVolume, _ []string) error {
	slices.SortStableFunc(all, func(x, y api.BucketVolume) int { return cmp.Compare(x.Name, y.Name) })
	return c.Print(all, func(w io.Writer) {
		view.Row(w, "NAME", "SIZE", "STATE", "LAST UPLOAD", "SNAPSHOTS", "HISTORY FROM", "MASTER KEY", "UUID")
		for _, v := range all {
			state, history := view.StoredState(v, false), "-"
			if v.Deleted {
				state += ", deleted"
			}
			if !v.History.Start.IsZero() {
				history = view.When(new(v.History.Start.Add(time.Second - 1)))
			}
			snapshots := slices.DeleteFunc(v.Snapshots, func(s api.Snapshot) bool { return s.Deleted })
			view.Row(w, view.Dash(v.Name), view.Size(v.SizeBytes), state, view.When(v.Time), len(snapshots), history, view.Dash(v.MasterKey), v.UUID)
		}
	})
}

func openBucket(ctx context.Context, c *cli.Env, s *cmdshared.BucketSource) (*gateway.BucketReader, error) {
	defer c.CreateAsBucketOwner(s.URL)() // opening a directory restores its missing folders
	return gateway.OpenBucketReader(ctx, s.URL, s.Keys)
}

func printStoredHistory(ctx context.Context, c *cli.Env, s *cmdshared.BucketSource, name string) error {
	r, err := openBucket(ctx, c, s)
	if err != nil {
		return err
	}
	defer r.Close()
	stop := cmdshared.MeterReads(c, &r.Read)
	t, snapshots, err := r.Timeline(ctx, name)
	if stop(); err != nil {
		return err
	}
	return c.Print(t, func(w io.Writer) {
		if t.Window.Seconds == 0 {
			fmt.Fprintf(w, "The bucket has no history of volume %s.\n", t.Volume)
			return
		}
		view.Row(w, "Window", view.WindowOf(t.Window))
		view.Row(w, "Last upload", view.When(&t.Window.End))
		if len(t.Writes) > 0 {
			fmt.Fprintln(w)
			printWrites(w, t, snapshots)
		}
	})
}

// exportFromBucket writes a volume, a snapshot or a past state without a gateway.
func exportFromBucket(ctx context.Context, c *cli.Env, s *cmdshared.BucketSource, name, path string, f *exportFlags) error {
	state := gateway.StoredState{Since: f.since}
	state.Volume, state.Snapshot, _ = strings.Cut(name, "@")
	if strings.HasSuffix(name, "@") {
		return api.Errorf(api.CodeInvalid, "invalid snapshot %q: use VOLUME@SNAPSHOT", name)
	}
	at, err := f.at.In(api.Volume{})
	if err != nil {
		return err
	}
	if at != nil && at.IsZero() { // it would select the present
		return api.Errorf(api.CodeInvalid, "--at: the time is out of reach")
	} else if at != nil {
		state.At = *at
	}
	r, err := openBucket(ctx, c, s)
	if err != nil {
		return err
	}
	defer r.Close()
	stop := c.Progress(func() string {
		return "export " + name + ": reading the map, " + view.Size(r.Read.Bytes.Load()) + " so far"
	})
	disk, err := r.Export(ctx, state, func(d gateway.StoredDisk) error {
		stop()
		stop = func() {}
		return writeStored(ctx, c, d, name, path, f)
	})
	if stop(); api.ReasonOf(err) == api.ReasonKeyMissing && strings.HasSuffix(err.Error(), "configuration") {
		return fmt.Errorf("%w, which here is --key-file", err)
	} else if err != nil {
		return fmt.Errorf("export failed: %w", err)
	}
	if disk.FromVersions {
		c.Note("this state comes from the bucket's versions, as they were at %s", view.Exactly(state.At))
	}
	if disk.Hole != "" {
		c.Warn("later writes are left out, because %s is still being uploaded, or is lost", disk.Hole)
	}
	return printExported(c, exported{AsOf: disk.Time, SnapshotUUID: disk.Snapshot.UUID, DownloadedBytes: r.Read.Bytes.Load()}, name, path)
}

func writeStored(ctx context.Context, c *cli.Env, d gateway.StoredDisk, name, path string, f *exportFlags) (err error) {
	origin := diskimage.Origin{Name: cmp.Or(d.Volume, d.VolumeUUID)}
	if d.Snapshot.UUID != "" {
		origin = exportOrigin(d.Snapshot)
	}
	if err := diskimage.CheckReplace(path, f.format, origin.SnapshotUUID); err != nil && path != "-" {
		return api.Errorf(api.CodeConflict, "%w", err)
	}
	var backing *diskimage.Backing
	if f.since != "" {
		if backing, err = earlierExport(ctx, c, path, f.backing, d.Since); err != nil {
			return err
		}
	}
	if d.Changes.DataBytes >= int64(units.MiB) {
		c.Note("this reads %s of data from the bucket, which may charge for downloads", view.Size(d.Changes.DataBytes))
	}
	stop := c.Meter(func() cli.Reading {
		done, total := d.Progress()
		if done == total {
			return cli.Reading{Text: "export " + name + ": finishing the image"}
		}
		return cli.ReadingOf("export "+name+": ", api.Operation{Done: done, Total: total, Unit: "bytes"})
	})
	switch {
	case path == "-":
		err = writeStdout(ctx, c, d.Source)
	case backing != nil:
		err = d.Changes.WriteQcow2(ctx, backing, origin)
	case f.format == diskimage.Qcow2:
		err = d.Changes.WriteFullQcow2(ctx, path, origin)
	default:
		err = d.Changes.WriteFile(ctx, path)
	}
	if stop(); err == nil && path != "-" && f.format == diskimage.Raw {
		recordExport(ctx, c, name, path, origin)
	}
	return err
}
