package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
)

const finishingQcow2 = "computing the checksum and syncing the file"

// exportFlags choose between a raw, a full qcow2 and an incremental export.
type exportFlags struct{ format, since, backing string }

func addExportFlags(cmd *cobra.Command) *exportFlags {
	f := new(exportFlags)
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
func (c *cli) exportFull(ctx context.Context, node *api.Client, name, path string, f *exportFlags) error {
	origin, exact := diskimage.Origin{Name: name}, name
	volume, snapshot, isSnapshot := strings.Cut(name, "@")
	if !isSnapshot {
		c.announceVolume(ctx, node, name, "up to", dataBytes)
	} else if s, err := node.Snapshot(ctx, volume, snapshot); err == nil {
		c.announceVolume(ctx, node, volume, "up to", snapshotBytes)
		origin, exact = exportOrigin(s), volume+"@"+s.UUID // its name may pass to another snapshot meanwhile
	} else if f.format == diskimage.Qcow2 {
		return err
	}
	if err := diskimage.CheckReplace(path, f.format, origin.SnapshotUUID); err != nil && path != "-" {
		return api.Errorf(api.CodeConflict, "%w", err)
	}
	if f.format == diskimage.Qcow2 {
		return node.ExportPieces(ctx, exact, func(p diskimage.Pieces) error {
			report, stop := c.imageMeter("export "+name, finishingQcow2, p.Size)
			defer stop()
			return p.WithProgress(func(done int64) { report(done, p.Size) }).WriteQcow2(ctx, path, origin)
		})
	}
	if err := c.exportImage(ctx, node, name, path); err != nil || path == "-" {
		return err
	}
	if isSnapshot {
		if s, err := node.Snapshot(ctx, volume, snapshot); err != nil || s.UUID != origin.SnapshotUUID {
			return nil // it is unknown which snapshot had the name
		}
	}
	stop := c.progress(func() string { return "export " + name + ": computing the checksum" })
	err := diskimage.RecordExport(ctx, path, origin) // without it, an incremental export needs --backing
	if stop(); err != nil && !errors.Is(err, errors.ErrUnsupported) {
		c.warn("the image is complete, but its checksum was not recorded: %v", err)
	}
	return nil
}

func exportOrigin(s api.Snapshot) diskimage.Origin {
	return diskimage.Origin{Name: s.Volume + "@" + s.Name, SnapshotUUID: s.UUID}
}

// exportSince writes the changes since an earlier snapshot as an overlay of that snapshot's export.
func (c *cli) exportSince(ctx context.Context, node *api.Client, name, path string, f *exportFlags) error {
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
	backing, err := c.earlierExport(ctx, path, f.backing, since)
	if err != nil {
		return err
	}
	if err := diskimage.CheckReplace(path, f.format, s.UUID); err != nil {
		return api.Errorf(api.CodeConflict, "%w", err)
	}
	began, stopWaiting := false, sync.OnceFunc(c.progress(func() string { return "export " + name + ": comparing the snapshots" }))
	defer stopWaiting()
	err = node.ExportChanges(ctx, volume+"@"+s.UUID, since.UUID, func(changes diskimage.Changes) error {
		began = true
		stopWaiting()
		if v, err := node.Volume(ctx, volume); err == nil {
			c.announce(ctx, node, v.Bucket, "about", changes.DataBytes)
		}
		report, stop := c.imageMeter("export "+name, finishingQcow2, changes.DataBytes)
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
func (c *cli) earlierExport(ctx context.Context, image, file string, s api.Snapshot) (_ *diskimage.Backing, err error) {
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
		err = c.verifyBacking(ctx, backing, s)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot use the earlier export of %s: %w", name, imageError(file, err))
	}
	return backing, nil
}

func (c *cli) verifyBacking(ctx context.Context, backing *diskimage.Backing, s api.Snapshot) error {
	for _, warning := range backing.Warnings {
		c.warn("%s", warning)
	}
	if !backing.NeedsReading() {
		return nil
	}
	c.note("reading the earlier files, because they have no checksum yet, or have been merged, copied or written")
	report, stop := c.imageMeter("verify "+exportOrigin(s).Name, "comparing the checksum", s.SizeBytes)
	defer stop()
	return backing.Verify(ctx, func(off int64) { report(off, s.SizeBytes) })
}
