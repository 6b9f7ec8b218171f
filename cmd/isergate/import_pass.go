package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
)

// importPass imports an image. It fills in what begin says about the source.
func (c *cli) importPass(ctx context.Context, node *api.Client, path string, o diskimage.LoadOptions, begin api.BeginImport) (none api.Volume, _ error) {
	r := begin.CreateVolume
	if err := checkImportName(ctx, node, begin); err != nil {
		return none, err
	}
	image, err := c.loadImage(ctx, path, r.Name, o)
	if err != nil {
		return none, err
	}
	defer image.Close()
	if what := image.Resembles(); what != "" {
		c.warn("the image looks like %s, and --format raw imports its bytes unchanged", what)
	}
	label, disk, err := diskimage.ReadLabel(ctx, image)
	if err != nil {
		return none, imageError(path, err)
	}
	begin.Source, begin.DiskID, begin.SectorSize, begin.SourceInUse = sourceName(path, o.Disk), label.ID, label.SectorSize, o.AllowInUse
	if !image.Streamed() {
		begin.SourceBytes = disk.Size()
	}
	stop := c.progress(func() string { return "import " + r.Name + ": checking the volume" })
	pass, err := node.BeginImport(ctx, r.Name, begin)
	stop()
	if begin.Plain && mayLackPlainPasses(err) {
		v, err := c.importWhole(ctx, node, path, r, disk, image.Streamed())
		if err == nil {
			c.reportVerification(image.Verification())
		}
		return v, err
	} else if err != nil {
		return none, err
	}
	if pass.Resumed {
		c.note("resuming the interrupted import of %s", r.Name)
	}

	var sent atomic.Int64
	disk, stop = c.importProgress(ctx, node, r.Name, disk, image.Streamed())
	v, err := node.SendPass(ctx, pass, r, disk, func(n int) { sent.Add(int64(n)) })
	if stop(); err != nil {
		if failed := (*api.SourceError)(nil); errors.As(err, &failed) {
			err = imageError(path, failed.Err)
		}
		const kept = `the gateway keeps what it has received: repeat the command to resume, or run "isergate volume delete %s"`
		switch {
		case !begin.Plain:
			c.warn("volume %s cannot be used until a pass has finished: repeat the command to resume", r.Name)
		case ctx.Err() != nil:
			c.warn(kept, r.Name)
		case api.CodeOf(err) != api.CodeConflict: // a conflict has its own advice, and the volume may be gone
			err = fmt.Errorf("%w; "+kept, err, r.Name)
		}
		return none, err
	}
	c.reportVerification(image.Verification())
	if !begin.Plain || pass.Resumed {
		c.note("read %s and sent %s", size(disk.Size()), size(sent.Load()))
	}
	if o.AllowInUse && !begin.Plain {
		c.warn("the source may have changed while it was read: stop the guest, and repeat the command without --allow-in-use")
	}
	return v, nil
}

// mayLackPlainPasses reports whether a refusal can come from an older release or format level. Those
// lack the route or the field. A request that is invalid for another reason fails again.
func mayLackPlainPasses(err error) bool {
	code := api.CodeOf(err)
	return err != nil && (code == api.CodeNotFound || code == api.CodeInvalid || api.ReasonOf(err) == api.ReasonUpgradeIncomplete)
}

// importProgress prints how far a disk has been read, and then how much of it the gateway has yet to
// upload. The size of a streamed disk is not known in advance.
func (c *cli) importProgress(ctx context.Context, node *api.Client, name string, s diskimage.Source, streamed bool) (_ diskimage.Source, stop func()) {
	prefix, total := "import "+name+": ", s.Size()
	if streamed {
		total = 0
	}
	var done atomic.Int64
	var finished atomic.Bool
	ctx, cancel := context.WithCancel(ctx)
	stopMeter := c.meter(func() reading {
		if !finished.Load() {
			return readingOf(prefix, api.Operation{Done: done.Load(), Total: total, Unit: "bytes"})
		}
		const waiting = "waiting for the upload to the bucket"
		if v, err := node.Volume(ctx, name); err == nil && v.DirtyBytes > 0 { // the import itself reports a failure
			return backlog(prefix+waiting+", "+size(v.DirtyBytes), v.DirtyBytes)
		}
		return reading{text: prefix + waiting}
	})
	report := func(off int64) {
		done.Store(off)
		finished.Store(off == s.Size())
	}
	return diskimage.WithProgress(s, report), func() { cancel(); stopMeter() }
}

// sourceName tells the disks of different machines apart. It keeps symbolic links, because a device's
// stable name is one.
func sourceName(path, member string) string {
	if path == "-" {
		path = "standard input"
	} else if absolute, err := filepath.Abs(path); err == nil {
		host, _ := os.Hostname() // the path alone will do
		path = host + ":" + absolute
	}
	if member != "" {
		path += " (" + member + ")"
	}
	return path
}

func (c *cli) volumeCancelImport() *cobra.Command {
	return &cobra.Command{
		Use: "cancel-import NAME", Short: "Return a volume to the last finished pass of its import", Args: cobra.ExactArgs(1),
		Long: `Stop "volume import --update", discard what its unfinished pass has written, and make the volume
usable again. To give up a first pass, delete the volume instead.`,
		RunE: c.asks(func(ctx context.Context, node *api.Client, args []string) error {
			before, _ := node.Volume(ctx, args[0]) // the command itself reports a failure
			v, err := node.CancelImport(ctx, args[0])
			if err != nil {
				return err
			}
			if before.Import != nil && before.Import.Unfinished && v.Import != nil {
				return c.done("Import cancelled. Volume %s is back at snapshot %s.", v.Name, v.Import.Snapshot)
			}
			return c.done("Volume %s has no unfinished import.", v.Name)
		}),
	}
}

// warnOfSourceInUse warns before a volume is used whose import lacks a pass from a stopped guest.
func (c *cli) warnOfSourceInUse(ctx context.Context, node *api.Client, name string) {
	volume, snapshot, _ := strings.Cut(name, "@")
	v, _ := node.Volume(ctx, volume) // the command itself reports a failure
	if i := v.Import; i != nil && i.SourceInUse && !i.Unfinished && (snapshot == "" || snapshot == i.Snapshot) {
		c.warn("volume %s was imported from a source that was in use, so it may be inconsistent: stop the guest, and repeat the import without --allow-in-use", v.Name)
	}
}

// warnOfIgnoredSettings names the flags that apply only to the pass that creates a volume.
func (c *cli) warnOfIgnoredSettings(ctx context.Context, node *api.Client, name string, f *settingFlags) {
	var ignored []string
	f.flags.VisitAll(func(flag *pflag.Flag) {
		if flag.Changed && !slices.Contains([]string{"protect", "label", "history"}, flag.Name) {
			ignored = append(ignored, "--"+flag.Name)
		}
	})
	if len(ignored) == 0 {
		return
	}
	if v, err := node.Volume(ctx, name); err == nil && v.Import != nil && v.Import.Snapshot != "" {
		c.note(`only the first pass applies %s: use "isergate volume set" for a change`, strings.Join(ignored, ", "))
	}
}

// importSummary describes the last pass of a volume's import.
func importSummary(i *api.VolumeImport) string {
	text := "no pass has finished"
	if i.Snapshot != "" {
		text = "last pass in snapshot " + i.Snapshot
	}
	if i.Source != "" {
		text += fmt.Sprintf(", from %q", i.Source)
	}
	if i.SourceInUse {
		text += "; the source was in use, so the disk may be inconsistent"
	}
	return text
}

// importMark follows the state of an unfinished import in a list.
func importMark(v api.Volume) string {
	if v.UnfinishedImport == nil {
		return ""
	}
	return ", " + size(v.ObjectBytes) + " uploaded"
}
