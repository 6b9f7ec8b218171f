package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
)

func (c *cli) volumeImport() *cobra.Command {
	var options diskimage.Options
	cmd := &cobra.Command{
		Use: "import FILE NAME", Short: "Create a volume from a raw or qcow2 image", Args: cobra.ExactArgs(2),
		Long: `Create a volume from a raw or qcow2 image, or from a block device. The image is read on this machine,
and its holes are skipped. The command returns when the whole volume is in the bucket. If it is
interrupted, the gateway deletes the unfinished volume.`,
	}
	cmd.Flags().StringVar(&options.Format, "format", "", "raw or qcow2 (default: detected)")
	cmd.Flags().BoolVar(&options.FollowBacking, "follow-backing", false, "read the backing files that a trusted qcow2 image names")
	flags := addCreateFlags(cmd, "size of the volume (default: that of the image)")
	cmd.RunE = c.asks(func(ctx context.Context, node *api.Client, args []string) error {
		v, err := c.importImage(ctx, node, args[0], options, flags.request(args[1]))
		if errors.Is(err, diskimage.ErrInvalid) {
			return api.Errorf(api.CodeInvalid, "%q: %w", args[0], err)
		} else if err != nil {
			return err
		}
		return c.printNewVolume(v, "imported")
	})
	return cmd
}

func (c *cli) importImage(ctx context.Context, node *api.Client, path string, o diskimage.Options, r api.CreateVolume) (api.Volume, error) {
	if path == "-" {
		return api.Volume{}, api.Errorf(api.CodeInvalid, "cannot import from standard input: save the image to a file first")
	}
	f, err := os.Open(path)
	if err != nil {
		return api.Volume{}, api.Errorf(api.CodeInvalid, "%w", err)
	}
	image, err := diskimage.Open(f, o)
	if err != nil {
		return api.Volume{}, err
	}
	defer image.Close()
	source, stop := c.imageProgress("import "+r.Name, "waiting for the upload to the bucket", image)
	defer stop()
	body, w := io.Pipe()
	sent := make(chan error, 1)
	go func() {
		sent <- diskimage.WriteSparse(ctx, w, source)
		_ = w.Close()
	}()
	v, err := node.ImportImage(ctx, api.ImportImage{Volume: r, Format: diskimage.Sparse, Length: -1}, body)
	_ = body.Close()
	if failed := <-sent; errors.Is(failed, diskimage.ErrInvalid) {
		err = failed
	}
	return v, err
}

// imageProgress prints how far a disk has been read, and at its end what remains to be done.
func (c *cli) imageProgress(what, remains string, s diskimage.Source) (_ diskimage.Source, stop func()) {
	var done atomic.Int64
	return diskimage.WithProgress(s, done.Store), c.progress(func() string {
		if done.Load() == s.Size() {
			return what + ": " + remains
		}
		return what + ": " + progressOf(api.Operation{Done: done.Load(), Total: s.Size(), Unit: "bytes"})
	})
}

func (c *cli) volumeExport() *cobra.Command {
	cmd := &cobra.Command{
		Use: "export NAME[@SNAPSHOT] FILE", Short: "Write a volume or snapshot to a sparse raw image", Args: cobra.ExactArgs(2),
		Long: `Write a volume to a sparse raw image on this machine. FILE appears only when it is complete; "-" is
standard output. For a consistent image of a volume in use, export a snapshot.`,
	}
	force := cmd.Flags().Bool("force", false, "replace FILE if it exists")
	cmd.RunE = c.asks(func(ctx context.Context, node *api.Client, args []string) error {
		name, path := args[0], args[1]
		switch info, err := os.Lstat(path); {
		case err != nil || path == "-":
		case !info.Mode().IsRegular():
			return api.Errorf(api.CodeInvalid, `%q is not a regular file: export to "-" and redirect the output`, path)
		case !*force:
			return api.Errorf(api.CodeConflict, "%q exists: choose another name, or replace it with --force", path)
		}
		switch ext := strings.ToLower(filepath.Ext(path)); ext {
		case ".qcow", ".qcow2", ".qed", ".vdi", ".vhd", ".vhdx", ".vmdk":
			c.warn(`the image is raw although its name ends in %s: use "qemu-img convert" for other formats`, ext)
		}
		before, _ := node.Volume(ctx, name) // the export reports a failure
		if err := node.ExportImage(ctx, name, func(s diskimage.Source) error {
			s, stop := c.imageProgress("export "+name, "syncing the file", s)
			defer stop()
			if path == "-" {
				return diskimage.WriteRaw(ctx, c.stdout, s)
			}
			return diskimage.WriteFile(ctx, path, s)
		}); err != nil {
			return fmt.Errorf("export failed: %w", err)
		}
		if after, err := node.Volume(ctx, name); err == nil && after.Epoch != before.Epoch {
			c.warn("volume %s changed owner during the export; if hosts wrote to it meanwhile, the image may be inconsistent", name)
		} else if err == nil && after.Watermarks.Acked.LSN != before.Watermarks.Acked.LSN {
			c.warn("volume %s changed during the export, so the image may be inconsistent: export a snapshot instead", name)
		}
		if path == "-" {
			return nil
		}
		return c.done("Exported %s to %s.", name, path)
	})
	return cmd
}
