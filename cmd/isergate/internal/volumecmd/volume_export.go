package volumecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
)

func volumeExportCommand(c *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "export NAME[@SNAPSHOT] FILE", Short: "Write a volume, a snapshot or a past state to a disk image", Args: cobra.ExactArgs(2),
		Long: `Write a volume to a sparse raw or qcow2 image on this machine. FILE appears only when it is complete;
"-" is standard output, for a raw image. For a consistent image of a volume in use, export a snapshot,
or a time in its history with --at.

With --from, the disk is read straight from a bucket or mirror. That needs no gateway and only read
access, and the site can keep running. The image is one crash-consistent state, whose time is printed.
If the history lacks the time of --at, or with a snapshot, a versioned bucket is read as it was then.

With --since, only the changes since an earlier snapshot are downloaded. FILE is then a qcow2 image
whose backing file is the export of that snapshot. Reading it needs all files of the chain, and
"isergate volume import --follow-backing" or QEMU 5.2 or later.

` + cmdshared.AtHelp,
		Example: `  isergate volume export vm@monday vm.raw
  isergate volume export vm vm.raw --at 13:05
  isergate volume export vm vm.raw --from 's3://my-bucket/site1?region=eu-central-1' --key-file master.key
  isergate volume export vm@monday monday.qcow2 --format qcow2
  isergate volume export vm@tuesday tuesday.qcow2 --since monday`,
	}
	flags := addExportFlags(cmd)
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		name, path := args[0], args[1]
		if err := checkExport(c, cmd, flags, name, path); err != nil {
			return err
		}
		cmdshared.WarnOfSourceInUse(ctx, c, node, name)
		export := func(ctx context.Context, node *api.Client, name string, path string, f *exportFlags) (exported, error) {
			return exportPresent(ctx, c, node, name, path, f)
		}
		if flags.at.Given {
			export = func(ctx context.Context, node *api.Client, name string, path string, f *exportFlags) (exported, error) {
				return exportPast(ctx, c, node, name, path, f)
			}
		}
		result, err := export(ctx, node, name, path, flags)
		if errors.Is(err, diskimage.ErrInterrupted) {
			if _, why := node.WhoAmI(ctx); api.CodeOf(why) == api.CodeDenied {
				err = fmt.Errorf("%w: the token has been revoked, or has expired", err)
			}
		}
		if err != nil {
			return fmt.Errorf("export failed: %w", err)
		}
		return printExported(c, result, name, path)
	})
	var source cmdshared.BucketSource
	cmdshared.AddKeyFlags(cmd, &source.Keys)
	cmdshared.OrFromBucket(c, cmd, &source, func(ctx context.Context, args []string) error {
		if err := checkExport(c, cmd, flags, args[0], args[1]); err != nil {
			return err
		}
		return exportFromBucket(ctx, c, &source, args[0], args[1], flags)
	}, "key-file", "key-command")
	return cmd
}

// imageProgress prints how far a disk has been read, and at its end what remains to be done.
func imageProgress(c *cli.Env, what, remains string, s diskimage.Source) (_ diskimage.Source, stop func()) {
	report, stop := imageMeter(c, what, remains, s.Size())
	return diskimage.WithProgress(s, func(off int64) { report(off, s.Size()) }), stop
}

func imageMeter(c *cli.Env, what, remains string, total int64) (report func(off, size int64), stop func()) {
	var done atomic.Int64
	var finished atomic.Bool
	report = func(off, size int64) {
		done.Store(off)
		finished.Store(off == size)
	}
	return report, c.Meter(func() cli.Reading {
		if finished.Load() {
			return cli.Reading{Text: what + ": " + remains}
		}
		return cli.ReadingOf(what+": ", api.Operation{Done: done.Load(), Total: total, Unit: "bytes"})
	})
}

const finishingQcow2 = "computing the checksum and syncing the file"

// checkExport refuses an export before anything is read.
func checkExport(c *cli.Env, cmd *cobra.Command, f *exportFlags, name, path string) error {
	if err := f.complete(cmd, name, path); err != nil {
		return err
	}
	switch info, err := os.Lstat(path); {
	case err != nil || path == "-":
	case !info.Mode().IsRegular():
		return api.Errorf(api.CodeInvalid, `%q is not a regular file: export to "-" and redirect the output`, path)
	case !f.force:
		return api.Errorf(api.CodeConflict, "%q exists: choose another name, or replace it with --force", path)
	}
	if f.format == diskimage.Raw && diskimage.NameContradictsRaw(path) {
		c.Warn(`the image is raw although its name ends in %s: use --format qcow2, or "qemu-img convert" for other formats, or pipe "-" into a compressor`, filepath.Ext(path))
	}
	if f.format == diskimage.Qcow2 && slices.Contains([]string{".raw", ".img"}, filepath.Ext(path)) {
		c.Warn("the image is qcow2 although its name ends in %s", filepath.Ext(path))
	}
	return nil
}

// exported is the result of an export.
type exported struct {
	Done            bool      `json:"done"`
	AsOf            time.Time `json:"as_of,omitzero"` // with --at or --from
	SnapshotUUID    string    `json:"snapshot_uuid,omitempty"`
	DownloadedBytes int64     `json:"downloaded_bytes,omitempty"`
}

func printExported(c *cli.Env, e exported, name, path string) error {
	if !e.AsOf.IsZero() {
		name += " as of " + view.Exactly(e.AsOf)
	}
	if path == "-" {
		if !e.AsOf.IsZero() {
			c.Note("exported %s", name)
		}
		return nil
	}
	e.Done = true
	return c.Print(e, func(w io.Writer) {
		fmt.Fprintf(w, "Exported %s to %s.\n", name, path)
		if e.DownloadedBytes > 0 {
			fmt.Fprintf(w, "Downloaded %s.\n", view.Size(e.DownloadedBytes))
		}
	})
}

// exportPresent writes a snapshot, or a volume that hosts may be changing.
func exportPresent(ctx context.Context, c *cli.Env, node *api.Client, name, path string, f *exportFlags) (none exported, _ error) {
	export := func(ctx context.Context, node *api.Client, name string, path string, f *exportFlags) error {
		return exportFull(ctx, c, node, name, path, f)
	}
	if f.since != "" {
		export = func(ctx context.Context, node *api.Client, name string, path string, f *exportFlags) error {
			return exportSince(ctx, c, node, name, path, f)
		}
	}
	before, _ := node.Volume(ctx, name) // the export reports a failure
	if err := export(ctx, node, name, path, f); err != nil {
		return none, err
	}
	if after, err := node.Volume(ctx, name); err == nil && after.Epoch != before.Epoch {
		c.Warn("volume %s changed owner during the export; if hosts wrote to it meanwhile, the image may be inconsistent", name)
	} else if err == nil && changeCount(after) != changeCount(before) {
		c.Warn("volume %s changed during the export, so the image may be inconsistent: export a snapshot instead", name)
	}
	return none, nil
}

// exportPast writes a state of a volume's history, through a temporary snapshot.
func exportPast(ctx context.Context, c *cli.Env, node *api.Client, name, path string, f *exportFlags) (result exported, _ error) {
	if strings.Contains(name, "@") {
		return result, api.Errorf(api.CodeInvalid, "give a snapshot or a time, not both")
	}
	v, err := node.Volume(ctx, name)
	if err != nil {
		return result, err
	}
	at, err := f.at.In(v)
	if err != nil {
		return result, err
	}
	stop := sync.OnceFunc(c.Progress(func() string { return "export " + name + ": finding that state" }))
	defer stop()
	err = node.HoldPast(ctx, v.UUID, *at, func(s api.Snapshot) error {
		stop()
		result.AsOf = s.Created
		cmdshared.AnnounceVolume(ctx, c, node, name, "up to", cmdshared.SnapshotBytes)
		origin := diskimage.Origin{Name: name} // the snapshot will be gone, so no later export can build on it
		err := writeFull(ctx, c, node, name+"@"+s.UUID, path, f.format, origin)
		if err == nil && path != "-" && f.format == diskimage.Raw {
			recordExport(ctx, c, name, path, origin)
		}
		return err
	})
	return result, err
}

// exportFlags choose between a raw, a full qcow2 and an incremental export.
type exportFlags struct {
	format, since, backing string
	force                  bool
	at                     *cmdshared.AtFlag
}

func addExportFlags(cmd *cobra.Command) *exportFlags {
	f := &exportFlags{at: cmdshared.AddAtFlag(cmd)}
	cmd.Flags().BoolVar(&f.force, "force", false, "replace FILE if it exists, unless a guest is using it")
	cmd.Flags().StringVar(&f.format, "format", "", "raw or qcow2 (default: raw, or qcow2 with --since)")
	cmd.Flags().StringVar(&f.since, "since", "", "write only the changes since an earlier `SNAPSHOT` of the volume")
	cmd.Flags().StringVar(&f.backing, "backing", "", "`FILE` that holds the export of the earlier snapshot (default: found next to the new file)")
	return f
}

// complete checks the flags against the arguments, and fills in the format.
func (f *exportFlags) complete(cmd *cobra.Command, name, path string) error {
	volume, _, isSnapshot := strings.Cut(name, "@")
	incremental := cmd.Flags().Changed("since")
	if of, snapshot, joined := strings.Cut(f.since, "@"); joined && of != volume {
		return api.Errorf(api.CodeInvalid, "--since must name a snapshot of %s: another volume, even a clone, needs a full export of its own", volume)
	} else if joined {
		f.since = snapshot
	}
	if f.format == "" {
		if f.format = diskimage.Raw; incremental {
			f.format = diskimage.Qcow2
		}
	}
	switch {
	case f.format != diskimage.Raw && f.format != diskimage.Qcow2:
		return api.Errorf(api.CodeInvalid, `unknown format %q: use raw or qcow2, and "qemu-img convert" for others`, f.format)
	case incremental && f.since == "":
		return api.Errorf(api.CodeInvalid, "--since is empty: name a snapshot, or leave it out for a full export")
	case incremental && f.format != diskimage.Qcow2:
		return api.Errorf(api.CodeInvalid, "an incremental export is a qcow2 image: leave --format out")
	case incremental && !isSnapshot:
		return api.Errorf(api.CodeInvalid, "an incremental export needs a snapshot, which is also the base of the next one: take one, and export %s@SNAPSHOT", volume)
	case !incremental && f.backing != "":
		return api.Errorf(api.CodeInvalid, "--backing needs --since, with the snapshot that the file holds")
	case f.format == diskimage.Qcow2 && path == "-":
		return api.Errorf(api.CodeInvalid, "a qcow2 image cannot be written to standard output: name a file")
	}
	return nil
}

// exportFull writes a whole disk, and records its origin for a later incremental export.
func exportFull(ctx context.Context, c *cli.Env, node *api.Client, name, path string, f *exportFlags) error {
	origin, exact := diskimage.Origin{Name: name}, name
	volume, snapshot, isSnapshot := strings.Cut(name, "@")
	if !isSnapshot {
		cmdshared.AnnounceVolume(ctx, c, node, name, "up to", cmdshared.DataBytes)
	} else if s, err := node.Snapshot(ctx, volume, snapshot); err == nil {
		cmdshared.AnnounceVolume(ctx, c, node, volume, "up to", cmdshared.SnapshotBytes)
		origin, exact = exportOrigin(s), volume+"@"+s.UUID // its name may pass to another snapshot meanwhile
	} else if f.format == diskimage.Qcow2 {
		return err
	}
	if f.format == diskimage.Qcow2 {
		return writeFull(ctx, c, node, exact, path, f.format, origin)
	}
	if err := writeFull(ctx, c, node, name, path, f.format, origin); err != nil || path == "-" {
		return err
	}
	if isSnapshot {
		if s, err := node.Snapshot(ctx, volume, snapshot); err != nil || s.UUID != origin.SnapshotUUID {
			return nil // it is unknown which snapshot had the name
		}
	}
	recordExport(ctx, c, name, path, origin)
	return nil
}

// writeFull writes the disk that the gateway knows as source. Progress shows the name of origin.
func writeFull(ctx context.Context, c *cli.Env, node *api.Client, source, path, format string, origin diskimage.Origin) error {
	if err := diskimage.CheckReplace(path, format, origin.SnapshotUUID); err != nil && path != "-" {
		return api.Errorf(api.CodeConflict, "%w", err)
	}
	what := "export " + origin.Name
	if format == diskimage.Raw {
		return exportImage(ctx, c, node, what, source, path)
	}
	return node.ExportPieces(ctx, source, func(p diskimage.Pieces) error {
		report, stop := imageMeter(c, what, finishingQcow2, p.Size)
		defer stop()
		return p.WithProgress(func(done int64) { report(done, p.Size) }).WriteQcow2(ctx, path, origin)
	})
}

func recordExport(ctx context.Context, c *cli.Env, name, path string, origin diskimage.Origin) {
	stop := c.Progress(func() string { return "export " + name + ": computing the checksum" })
	err := diskimage.RecordExport(ctx, path, origin) // without it, an incremental export needs --backing
	if stop(); err != nil && !errors.Is(err, errors.ErrUnsupported) {
		c.Warn("the image is complete, but its checksum was not recorded: %v", err)
	}
}

func exportOrigin(s api.Snapshot) diskimage.Origin {
	return diskimage.Origin{Name: s.Volume + "@" + s.Name, SnapshotUUID: s.UUID}
}

// exportSince writes the changes since an earlier snapshot as an overlay of that snapshot's export.
func exportSince(ctx context.Context, c *cli.Env, node *api.Client, name, path string, f *exportFlags) error {
	volume, snapshot, _ := strings.Cut(name, "@")
	s, err := node.Snapshot(ctx, volume, snapshot)
	if err != nil {
		return err
	}
	since, err := node.Snapshot(ctx, volume, f.since)
	if _, absent := os.Stat(f.since); api.CodeOf(err) == api.CodeNotFound && absent == nil {
		return api.Errorf(api.CodeInvalid, "--since takes a snapshot, and %q is a file: name the snapshot that it holds", f.since)
	} else if api.CodeOf(err) == api.CodeNotFound {
		return fmt.Errorf("%w; if it was deleted, start a new chain with a full export", err)
	} else if err != nil {
		return err
	}
	if err := api.CheckSince(s, since); err != nil {
		return err
	}
	backing, err := earlierExport(ctx, c, path, f.backing, since)
	if err != nil {
		return err
	}
	if err := diskimage.CheckReplace(path, f.format, s.UUID); err != nil {
		return api.Errorf(api.CodeConflict, "%w", err)
	}
	began, stopWaiting := false, sync.OnceFunc(c.Progress(func() string { return "export " + name + ": comparing the snapshots" }))
	defer stopWaiting()
	err = node.ExportChanges(ctx, volume+"@"+s.UUID, since.UUID, func(changes diskimage.Changes) error {
		began = true
		stopWaiting()
		if v, err := node.Volume(ctx, volume); err == nil {
			cmdshared.Announce(ctx, c, node, v.Bucket, "about", changes.DataBytes)
		}
		report, stop := imageMeter(c, "export "+name, finishingQcow2, changes.DataBytes)
		defer stop()
		return changes.WithProgress(func(done int64) { report(done, changes.DataBytes) }).WriteQcow2(ctx, backing, exportOrigin(s))
	})
	if !began && api.CodeOf(err) == api.CodeInvalid { // a current gateway accepts what was checked above
		return api.Errorf(api.CodeUnavailable, "the gateway does not support incremental exports: upgrade it, or leave --since out (%v)", err)
	}
	return err
}

// earlierExport checks the export of a snapshot as the backing file of a new image. An empty file is
// looked for next to that image.
func earlierExport(ctx context.Context, c *cli.Env, image, file string, s api.Snapshot) (_ *diskimage.Backing, err error) {
	name := exportOrigin(s).Name
	if file == "" {
		if file, err = diskimage.FindExport(image, s.UUID); err != nil {
			return nil, err
		} else if file == "" {
			return nil, api.Errorf(api.CodeInvalid, "found no export of %s (UUID %s) next to %q: name it with --backing, or start a new chain with a full export", name, s.UUID, image)
		}
	}
	backing, err := diskimage.CheckBacking(image, file, s.UUID, s.SizeBytes)
	if err == nil {
		err = verifyBacking(ctx, c, backing, s)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot use the earlier export of %s: %w", name, imageError(file, err))
	}
	return backing, nil
}

func verifyBacking(ctx context.Context, c *cli.Env, backing *diskimage.Backing, s api.Snapshot) error {
	for _, warning := range backing.Warnings {
		c.Warn("%s", warning)
	}
	if !backing.NeedsReading() {
		return nil
	}
	c.Note("reading the earlier files, because they have no checksum yet, or have been merged, copied or written")
	report, stop := imageMeter(c, "verify "+exportOrigin(s).Name, "comparing the checksum", s.SizeBytes)
	defer stop()
	return backing.Verify(ctx, func(off int64) { report(off, s.SizeBytes) })
}

// exportImage lets the gateway choose the order for a file, which suits a fragmented volume.
func exportImage(ctx context.Context, c *cli.Env, node *api.Client, what, name, path string) error {
	const remains = "syncing the file"
	if began := false; path != "-" {
		err := node.ExportPieces(ctx, name, func(p diskimage.Pieces) error {
			began = true
			report, stop := imageMeter(c, what, remains, p.Size)
			defer stop()
			return p.WithProgress(func(done int64) { report(done, p.Size) }).WriteFile(ctx, path)
		})
		if began || api.CodeOf(err) != api.CodeInvalid { // an older gateway lacks the format
			return err
		}
	}
	return node.ExportImage(ctx, name, func(s diskimage.Source) error {
		s, stop := imageProgress(c, what, remains, s)
		defer stop()
		if path == "-" {
			return writeStdout(ctx, c, s)
		}
		return diskimage.WriteFile(ctx, path, s)
	})
}

// changeCount grows with each change to a volume within an epoch, but not when collection moves data.
func changeCount(v api.Volume) uint64 { return v.Watermarks.Acked.LSN - v.Relocations }
