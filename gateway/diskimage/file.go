package diskimage

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache/vfs"
)

// ProbeBytes is how much of an image Detect needs.
const ProbeBytes = 512

// foreign lists formats that must not be mistaken for raw.
var foreign = []struct {
	name   string
	offset int
	magic  string
}{
	{"VMDK", 0, "KDMV"}, {"VMDK", 0, "COWD"}, {"VMDK", 0, "# Disk DescriptorFile"},
	{"VHDX", 0, "vhdxfile"}, {"VHD", 0, "conectix"}, {"VDI", 64, "\x7f\x10\xda\xbe"}, {"QED", 0, "QED\x00"},
	{"Parallels", 0, "WithoutFreeSpace"}, {"Parallels", 0, "WithouFreSpacExt"}, {"sparse stream", 0, sparseMagic},
	{"gzip", 0, "\x1f\x8b\x08"}, {"xz", 0, "\xfd7zXZ\x00"}, {"zstd", 0, "\x28\xb5\x2f\xfd"},
	{"bzip2", 4, "1AY&SY"}, {"zip", 0, "PK\x03\x04"}, {"tar or OVA", 257, "ustar"},
}

// Detect returns Raw or Qcow2 for the start of an image, and an error for other known formats.
func Detect(head []byte) (string, error) {
	if bytes.HasPrefix(head, []byte("QFI\xfb")) {
		return Qcow2, nil
	}
	for _, f := range foreign {
		if bytes.HasPrefix(head[min(f.offset, len(head)):], []byte(f.magic)) {
			return "", invalidf(`%s is not supported: unpack it, or convert it with "qemu-img convert -O qcow2"; --format raw imports its bytes unchanged`, f.name)
		}
	}
	return Raw, nil
}

// Options say how an image is opened.
type Options struct {
	Format string // Raw or Qcow2; empty: detected
	// FollowBacking allows a qcow2 image to name other files, which can be any on this machine.
	FollowBacking bool

	depth int // in a chain of backing files
}

// disk is the content of an image file.
type disk interface {
	io.ReaderAt
	io.Closer
	Size() int64
	// isHole may report false for a range that is zero.
	isHole(off, n int64) bool
}

// File is an open image. It implements Source.
type File struct{ disk disk }

// Open reads the image in a file or block device. It takes f over, and closes it on failure.
func Open(f *os.File, o Options) (*File, error) {
	d, err := openDisk(f, o)
	if err != nil {
		return nil, err
	}
	return &File{d}, nil
}

func openDisk(f *os.File, o Options) (_ disk, err error) {
	defer func() {
		if err != nil {
			_ = f.Close()
		}
	}()
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil || size == 0 {
		return nil, invalidf("it is empty, or not a file or block device")
	}
	head := make([]byte, min(size, ProbeBytes))
	if _, err := f.ReadAt(head, 0); err != nil {
		return nil, err
	}
	if o.Format == "" {
		if o.Format, err = Detect(head); err != nil {
			return nil, err
		}
	}
	switch o.Format {
	case Raw:
		return rawDisk{f, size}, nil
	case Qcow2:
		return openQcow2(f, head, o)
	}
	return nil, invalidf("unknown format %q: use raw or qcow2", o.Format)
}

// Size implements Source.
func (f *File) Size() int64 { return f.disk.Size() }

// Close closes the image and its backing files.
func (f *File) Close() error { return f.disk.Close() }

// Next implements Source.
func (f *File) Next(_ context.Context, off int64) (Chunk, error) {
	end := min(off+1024*MaxChunk, f.Size()) // so that a long hole shows progress
	for ; off < end; off += MaxChunk {
		if n := min(end-off, MaxChunk); !f.disk.isHole(off, n) {
			c := Chunk{off, make([]byte, n)}
			if err := readFull(f.disk, c.Data, off); err != nil || !isZero(c.Data) {
				return c, err
			}
			return Chunk{Offset: c.End()}, nil
		}
	}
	return Chunk{Offset: end}, nil
}

// readFull never returns io.EOF, which the qcow2 library takes for zeros in a backing file.
func readFull(d disk, p []byte, off int64) error {
	if n, err := d.ReadAt(p, off); n < len(p) || err != nil && !errors.Is(err, io.EOF) {
		return invalidf("it is truncated or corrupt at disk offset %d: %v", off+int64(n), err)
	}
	return nil
}

type rawDisk struct {
	*os.File
	size int64
}

func (d rawDisk) Size() int64 { return d.size }

func (d rawDisk) isHole(off, n int64) bool {
	data, err := d.Seek(off, unix.SEEK_DATA)
	if errors.Is(err, unix.ENXIO) { // no more data, unless the file has shrunk
		data, err = d.Seek(0, io.SeekEnd)
	}
	return err == nil && data >= off+n
}

// WriteFile writes a sparse raw image. It replaces path only once the image is complete and synced.
func WriteFile(ctx context.Context, path string, s Source) error {
	var created bool
	err := vfs.Replace(vfs.OS(), path, ".partial-"+rand.Text()[:12], 0o600, func(f vfs.File) error {
		created = true
		if err := f.Truncate(s.Size()); err != nil {
			return err
		}
		return Each(ctx, s, func(c Chunk) error {
			for part := range c.NonZero(Alignment) {
				if _, err := f.WriteAt(part.Data, part.Offset); err != nil {
					return err
				}
			}
			return nil
		})
	})
	if !created {
		return fmt.Errorf("cannot create %s: %w", path, errors.Unwrap(err)) // without the temporary name
	}
	return err
}
