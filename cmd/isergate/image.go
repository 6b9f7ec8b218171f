package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
)

func (c *cli) volumeImport() *cobra.Command {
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
the volume is not served. "isergate volume delete" discards it, and so does a new volume of that name.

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
	cmd.RunE = c.asks(func(ctx context.Context, node *api.Client, args []string) error {
		if *update {
			c.warnOfIgnoredSettings(ctx, node, args[1], flags.settingFlags) // before request derives further flags
		}
		request := flags.request(ctx, node, args[1])
		if !cmd.Flags().Changed("block-size") {
			request.BlockSize = 0 // the gateway chooses
		}
		if *newSource && !*update {
			return api.Errorf(api.CodeInvalid, "--new-source needs --update")
		}
		v, err := c.importPass(ctx, node, args[0], options, api.BeginImport{CreateVolume: request, NewSource: *newSource, Plain: !*update})
		if err != nil {
			return err
		}
		if request.BlockSize == 0 && !*update && v.BlockSize != int32(flags.block) {
			c.note("block size set to %d, the sector size of the image's GPT", v.BlockSize)
		}
		c.checkEncryption(ctx, node, v, flags.encrypt)
		return c.printNewVolume(ctx, node, v, "imported", nil)
	})
	return cmd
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
func (c *cli) importWhole(ctx context.Context, node *api.Client, path string, r api.CreateVolume, disk diskimage.Source, streamed bool) (api.Volume, error) {
	reading, stopReading := context.WithCancel(ctx)
	defer stopReading()
	source, stop := c.importProgress(ctx, node, r.Name, disk, streamed)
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
		c.warn(`the import was interrupted: "isergate volume list" shows whether %s is complete or has been removed`, r.Name)
	}
	return v, err
}

// reportVerification says whether an imported export was intact.
func (c *cli) reportVerification(v diskimage.Verification) {
	for _, warning := range v.Warnings {
		c.warn("%s", warning)
	}
	if v.Verified {
		c.note("the disk matches the checksum recorded for %.200q", v.Export)
	} else if v.Export != "" && len(v.Warnings) == 0 {
		c.note("the export of %.200q has no checksum, so its content was not verified", v.Export)
	}
}

func (c *cli) loadImage(ctx context.Context, path, volume string, o diskimage.LoadOptions) (_ *diskimage.File, err error) {
	f := os.Stdin
	if path != "-" {
		f, err = os.Open(path)
	}
	if err != nil && strings.Contains(path, "://") {
		return nil, api.Errorf(api.CodeInvalid, `cannot import from a URL: use "curl -fL URL | isergate volume import - NAME"`)
	} else if err != nil {
		return nil, api.Errorf(api.CodeInvalid, "%w", err)
	}
	var unpacked atomic.Int64
	o.Unpacked = unpacked.Store
	defer c.meter(func() reading {
		if n := unpacked.Load(); n > 0 {
			return reading{text: fmt.Sprintf("import %s: %s copied to a temporary file", volume, size(n)), done: n, unit: "bytes"}
		}
		return reading{text: "import " + volume + ": opening the image"}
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

// imageProgress prints how far a disk has been read, and at its end what remains to be done.
func (c *cli) imageProgress(what, remains string, s diskimage.Source) (_ diskimage.Source, stop func()) {
	report, stop := c.imageMeter(what, remains, s.Size())
	return diskimage.WithProgress(s, func(off int64) { report(off, s.Size()) }), stop
}

func (c *cli) imageMeter(what, remains string, total int64) (report func(off, size int64), stop func()) {
	var done atomic.Int64
	var finished atomic.Bool
	report = func(off, size int64) {
		done.Store(off)
		finished.Store(off == size)
	}
	return report, c.meter(func() reading {
		if finished.Load() {
			return reading{text: what + ": " + remains}
		}
		return readingOf(what+": ", api.Operation{Done: done.Load(), Total: total, Unit: "bytes"})
	})
}
