package diskimage

import (
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache/vfs"
)

// device reads a block device past the page cache. Linux keeps a device's pages while any process has
// it open, so they are stale once another host has written to a shared disk.
type device struct {
	file  *os.File
	block int64 // the unit of direct reads
}

// openDevice switches f to direct I/O until o is closed.
func (o *opener) openDevice(f *os.File) (*device, error) {
	block, err := unix.IoctlGetUint32(int(f.Fd()), unix.BLKSSZGET)
	var flags int
	if err == nil {
		flags, err = unix.FcntlInt(f.Fd(), unix.F_GETFL, 0)
	}
	if err == nil {
		_, err = unix.FcntlInt(f.Fd(), unix.F_SETFL, flags|unix.O_DIRECT)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the device with direct I/O: %w", err)
	}
	// Standard input shares its flags with the parent process.
	o.closers = append(o.closers, closerFunc(func() { _, _ = unix.FcntlInt(f.Fd(), unix.F_SETFL, flags) }))
	return &device{f, int64(block)}, nil
}

// ReadAt implements io.ReaderAt for any alignment.
func (d *device) ReadAt(p []byte, off int64) (int, error) {
	skip, length := off%d.block, int64(len(p))
	if skip == 0 && length%d.block == 0 && vfs.Aligned(p) {
		return d.file.ReadAt(p, off)
	}
	blocks := vfs.AlignedBytes(int(divideUp(skip+length, d.block) * d.block))
	n, err := d.file.ReadAt(blocks, off-skip)
	if n = copy(p, blocks[min(int(skip), n):n]); n == len(p) {
		err = nil
	}
	return n, err
}

// restOfDevice reads a block device from an offset on.
func (o *opener) restOfDevice(f *os.File, off int64) (io.Reader, error) {
	d, err := o.openDevice(f)
	if err != nil {
		return nil, err
	}
	size, err := f.Seek(0, io.SeekEnd)
	return io.NewSectionReader(d, off, size-off), err
}
