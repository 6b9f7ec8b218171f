package volumecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/internal/interrupt"
)

func volumeImportCommand(c *cli.Env) *cobra.Command {
	var options diskimage.LoadOptions
	cmd := &cobra.Command{
		Use: "import FILE NAME", Short: "Create a volume from a disk image", Args: cobra.ExactArgs(2),
		Long: `Create a volume from a raw, qcow2, VMDK, VHD, VHDX or VDI image, an OVA or tar archive, or a block
device. FILE may be compressed with gzip, xz, zstd or bzip2; "-" is standard input. VMDK, VHDX, VDI
and dynamic VHD images need qemu-img and qemu-nbd, and xz files need xz.

The image is read on this machine, and its holes are skipped. If it has a GPT, that sets the block
size. The command returns when the whole volume is in the bucket. A file of "volume export" is
compared with its checksum.

If the command is interrupted, repeat it: it sends only the blocks that the volume lacks. Until then
the volume is not served. "isergate volume delete" discards it, and so does "volume create" of that name.

With --update, repeating the command also updates a finished volume from the same source. The first
pass needs --update too. An update refuses a volume that is mapped, or that hosts have written since
the last pass.`,
		Example: `  isergate volume import debian.qcow2 golden
  isergate volume import appliance.ova app --disk appliance-disk1.vmdk
  isergate volume import web01.vmdk web01 --follow-backing
  isergate volume import /dev/vg0/db db --update --allow-in-use
  curl -fL https://example.com/disk.raw.xz | isergate volume import - golden`,
	}
	cmd.Flags().StringVar(&options.Format, "format", "", "raw, qcow2, vmdk, vhd, vhdx or vdi; raw imports the bytes unchanged and unchecked (default: detected)")
	cmd.Flags().BoolVar(&options.FollowBacking, "follow-backing", false, "read the backing files and VMDK extents that a trusted image names")
	cmd.Flags().BoolVar(&options.AllowInUse, "allow-in-use", false, "read an image that another program is writing; the volume may be inconsistent")
	cmd.Flags().BoolVar(&options.AllowModified, "allow-modified", false, "import a file of \"volume export\" even if it has changed since")
	cmd.Flags().StringVar(&options.Disk, "disk", "", "`NAME` of the disk in an archive that holds several")
	update := cmd.Flags().Bool("update", false, "import in passes: create the volume, resume its import, or send it what has changed")
	newSource := cmd.Flags().Bool("new-source", false, "with --update, accept a source whose host, path or disk identifier has changed, or that has shrunk")
	flags := addCreateFlags(cmd, "size of the volume (default: that of the image)")
	cmd.RunE = c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
		if *update {
			warnOfIgnoredSettings(ctx, c, node, args[1], flags.settingFlags) // before request derives further flags
		}
		request := flags.request(ctx, node, args[1])
		if !cmd.Flags().Changed("block-size") {
			request.BlockSize = 0 // the gateway chooses
		}
		if *newSource && !*update {
			return api.Errorf(api.CodeInvalid, "--new-source needs --update")
		}
		v, err := importPass(ctx, c, node, args[0], options, api.BeginImport{CreateVolume: request, NewSource: *newSource, Plain: !*update})
		if err != nil {
			return err
		}
		if request.BlockSize == 0 && !*update && v.BlockSize != int32(flags.block) {
			c.Note("block size set to %d, the sector size of the image's GPT", v.BlockSize)
		}
		checkEncryption(ctx, c, node, v, flags.encrypt)
		return printNewVolume(ctx, c, node, v, "imported", nil)
	})
	return cmd
}

func volumeCancelImportCommand(c *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use: "cancel-import NAME", Short: "Return a volume to the last finished pass of its import", Args: cobra.ExactArgs(1),
		Long: `Stop "volume import --update", discard what its unfinished pass has written, and make the volume
usable again. To give up a first pass, delete the volume instead.`,
		RunE: c.Asks(func(ctx context.Context, node *api.Client, args []string) error {
			before, _ := node.Volume(ctx, args[0]) // the command itself reports a failure
			v, err := node.CancelImport(ctx, args[0])
			if err != nil {
				return err
			}
			if before.Import != nil && before.Import.Unfinished && v.Import != nil {
				return c.Done("Import cancelled. Volume %s is back at snapshot %s.", v.Name, v.Import.Snapshot)
			}
			return c.Done("Volume %s has no unfinished import.", v.Name)
		}),
	}
}

// checkImportName looks for the likeliest mistakes before an image is opened, which may take minutes
// and use up a pipe.
func checkImportName(ctx context.Context, node *api.Client, r api.BeginImport) error {
	if !r.Plain {
		_, err := node.WhoAmI(ctx)
		return err
	}
	all, err := node.Volumes(ctx)
	if api.Unreachable(err) {
		return err
	}
	for _, v := range all {
		switch {
		case v.Name != r.Name, v.State == "deleting":
		case v.Import != nil:
			return api.Errorf(api.CodeConflict, "volume %s already exists: add --update to continue its import, or choose another name", r.Name)
		case v.State != "importing" && v.UnfinishedImport == nil:
			return api.Errorf(api.CodeConflict, "volume %s already exists: choose another name", r.Name)
		}
	}
	return nil
}

// importWhole is for a gateway that lacks plain passes, and deletes the volume after a failure.
func importWhole(ctx context.Context, c *cli.Env, node *api.Client, path string, r api.CreateVolume, disk diskimage.Source, streamed bool) (api.Volume, error) {
	reading, stopReading := context.WithCancel(ctx)
	defer stopReading()
	source, stop := importProgress(ctx, c, node, r.Name, disk, streamed)
	defer stop()
	body, w := io.Pipe()
	sent := make(chan error, 1)
	go func() {
		sent <- diskimage.WriteSparse(reading, w, source)
		_ = w.Close()
	}()
	v, err := node.ImportImage(ctx, api.ImportImage{Volume: r, Format: diskimage.Sparse, Length: -1}, body)
	stopReading()
	_ = body.Close()
	if failed := <-sent; err != nil && failed != nil && !errors.Is(failed, io.ErrClosedPipe) && !errors.Is(failed, context.Canceled) {
		return v, imageError(path, failed)
	}
	if answer := (*api.Error)(nil); err != nil && !errors.As(err, &answer) && !api.Unreachable(err) {
		c.Warn(`the import was interrupted: "isergate volume list" shows whether %s is complete or has been removed`, r.Name)
	}
	return v, err
}

// reportVerification says whether an imported export was intact.
func reportVerification(c *cli.Env, v diskimage.Verification) {
	for _, warning := range v.Warnings {
		c.Warn("%s", warning)
	}
	if v.Verified {
		c.Note("the disk matches the checksum recorded for %.200q", v.Export)
	} else if v.Export != "" && len(v.Warnings) == 0 {
		c.Note("the export of %.200q has no checksum, so its content was not verified", v.Export)
	}
}

func loadImage(ctx context.Context, c *cli.Env, path, volume string, o diskimage.LoadOptions) (_ *diskimage.File, err error) {
	f := os.Stdin
	if path != "-" {
		f, err = interrupt.Open(path)
	}
	if err != nil && strings.Contains(path, "://") {
		return nil, api.Errorf(api.CodeInvalid, `cannot import from a URL: use "curl -fL URL | isergate volume import - NAME"`)
	} else if err != nil {
		return nil, api.Errorf(api.CodeInvalid, "%w", err)
	}
	var unpacked atomic.Int64
	o.Unpacked = unpacked.Store
	defer c.Meter(func() cli.Reading {
		if n := unpacked.Load(); n > 0 {
			return cli.Reading{Text: fmt.Sprintf("import %s: %s copied to a temporary file", volume, view.Size(n)), Done: n, Unit: "bytes"}
		}
		return cli.Reading{Text: "import " + volume + ": opening the image"}
	})()
	image, err := diskimage.Load(ctx, f, o)
	if err != nil {
		return nil, imageError(path, err)
	}
	return image, nil
}

// imageError names the image that could not be read.
func imageError(path string, err error) error {
	name := strconv.Quote(path)
	if path == "-" {
		name = "standard input"
	}
	if errors.Is(err, diskimage.ErrInvalid) {
		return api.Errorf(api.CodeInvalid, "%s: %w", name, err)
	}
	return fmt.Errorf("%s: %w", name, err)
}

// importPass imports an image. It fills in what begin says about the source.
func importPass(ctx context.Context, c *cli.Env, node *api.Client, path string, o diskimage.LoadOptions, begin api.BeginImport) (none api.Volume, _ error) {
	r := begin.CreateVolume
	if err := checkImportName(ctx, node, begin); err != nil {
		return none, err
	}
	image, err := loadImage(ctx, c, path, r.Name, o)
	if err != nil {
		return none, err
	}
	defer image.Close()
	if what := image.Resembles(); what != "" {
		c.Warn("the image looks like %s, and --format raw imports its bytes unchanged", what)
	}
	label, disk, err := diskimage.ReadLabel(ctx, image)
	if err != nil {
		return none, imageError(path, err)
	}
	begin.Source, begin.DiskID, begin.SectorSize, begin.SourceInUse = sourceName(path, o.Disk), label.ID, label.SectorSize, o.AllowInUse
	if !image.Streamed() {
		begin.SourceBytes = disk.Size()
	}
	stop := c.Progress(func() string { return "import " + r.Name + ": checking the volume" })
	imports := findImports(ctx, node, r.Name)
	pass, err := node.BeginImport(ctx, r.Name, begin)
	stop()
	if begin.Plain && mayLackPlainPasses(err) {
		v, err := importWhole(ctx, c, node, path, r, disk, image.Streamed())
		if err == nil {
			reportVerification(c, image.Verification())
		}
		return v, err
	} else if err != nil {
		return none, err
	}
	imports.warnIfDisplaced(ctx, c, node, r.Name, pass.VolumeUUID)
	if pass.Resumed {
		c.Note("resuming the interrupted import of %s", r.Name)
	}

	var sent atomic.Int64
	disk, stop = importProgress(ctx, c, node, r.Name, disk, image.Streamed())
	v, err := node.SendPass(ctx, pass, r, disk, func(n int) { sent.Add(int64(n)) })
	if stop(); err != nil {
		if failed := (*api.SourceError)(nil); errors.As(err, &failed) {
			err = imageError(path, failed.Err)
		}
		const kept = `the gateway keeps what it has received: repeat the command to resume, or run "isergate volume delete %s"`
		switch {
		case !begin.Plain:
			c.Warn("volume %s cannot be used until a pass has finished: repeat the command to resume", r.Name)
		case ctx.Err() != nil:
			c.Warn(kept, r.Name)
		case api.CodeOf(err) != api.CodeConflict: // a conflict has its own advice, and the volume may be gone
			err = fmt.Errorf("%w; "+kept, err, r.Name)
		}
		return none, err
	}
	reportVerification(c, image.Verification())
	if !begin.Plain || pass.Resumed {
		c.Note("read %s and sent %s", view.Size(disk.Size()), view.Size(sent.Load()))
	}
	if o.AllowInUse && !begin.Plain {
		c.Warn("the source may have changed while it was read: stop the guest, and repeat the command without --allow-in-use")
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
func importProgress(ctx context.Context, c *cli.Env, node *api.Client, name string, s diskimage.Source, streamed bool) (_ diskimage.Source, stop func()) {
	prefix, total := "import "+name+": ", s.Size()
	if streamed {
		total = 0
	}
	var done atomic.Int64
	var finished atomic.Bool
	ctx, cancel := context.WithCancel(ctx)
	stopMeter := c.Meter(func() cli.Reading {
		if !finished.Load() {
			return cli.ReadingOf(prefix, api.Operation{Done: done.Load(), Total: total, Unit: "bytes"})
		}
		const waiting = "waiting for the upload to the bucket"
		if v, err := node.Volume(ctx, name); err == nil && v.DirtyBytes > 0 { // the import itself reports a failure
			return cli.Backlog(prefix+waiting+", "+view.Size(v.DirtyBytes), v.DirtyBytes)
		}
		return cli.Reading{Text: prefix + waiting}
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

// warnOfIgnoredSettings names the flags that apply only to the pass that creates a volume.
func warnOfIgnoredSettings(ctx context.Context, c *cli.Env, node *api.Client, name string, f *settingFlags) {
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
		c.Note(`only the first pass applies %s: use "isergate volume set" for a change`, strings.Join(ignored, ", "))
	}
}
