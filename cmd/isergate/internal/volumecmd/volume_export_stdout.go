package volumecmd

import (
	"context"
	"fmt"
	"io"
	"os"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
)

// writeStdout writes a raw image to standard output. After a failure, a stream is shorter than the disk.
func writeStdout(ctx context.Context, c *cli.Env, s diskimage.Source) error {
	if f, ok := c.Stdout.(*os.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode().Type() == os.ModeDevice {
			return writeDevice(ctx, f, s)
		}
	}
	if err := diskimage.WriteRaw(ctx, c.Stdout, s); err != nil {
		return fmt.Errorf("the output is incomplete, so discard it: %w", err)
	}
	return nil
}

// deviceHead has a disk's partition table, or the superblock of its file system.
const deviceHead = 1 << 20

// writeDevice writes a disk to a block device, whose size cannot show that it is incomplete. So it
// erases the head first, and writes that last.
func writeDevice(ctx context.Context, f *os.File, s diskimage.Source) error {
	start, err := f.Seek(0, io.SeekCurrent)
	if err != nil {
		return err
	}
	end, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	if end-start < s.Size() {
		return api.Errorf(api.CodeInvalid, "the device has %d bytes, and the disk needs %d: nothing was written", end-start, s.Size())
	}
	w := &headless{rest: f, head: make([]byte, min(deviceHead, s.Size()))}
	writeHead := func() error {
		if _, err := f.Seek(start, io.SeekStart); err != nil {
			return err
		}
		if _, err := f.Write(w.head); err != nil {
			return err
		}
		return f.Sync()
	}
	if err := writeHead(); err != nil {
		return err
	}
	if err = diskimage.WriteRaw(ctx, w, s); err == nil {
		err = f.Sync()
	}
	if err != nil {
		return fmt.Errorf("the device is incomplete, and its first MiB is erased: %w", err)
	}
	return writeHead()
}

// headless keeps the first bytes of a stream in head, and passes the rest on.
type headless struct {
	rest io.Writer
	head []byte
	kept int
}

func (w *headless) Write(p []byte) (int, error) {
	kept := copy(w.head[w.kept:], p)
	w.kept += kept
	n, err := w.rest.Write(p[kept:])
	return kept + n, err
}
