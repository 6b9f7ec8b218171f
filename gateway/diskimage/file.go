package diskimage

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/isergate/isergate/cache/vfs"
)

// Options say how an image is opened.
type Options struct {
	// Format is Raw or Qcow2, and for Load also "vmdk", "vhd", "vhdx" or "vdi". If it is empty, the
	// format is detected. Raw takes the bytes as they are, without any check of the content.
	Format string
	// FollowBacking allows an image to name other files, which can be any on this machine.
	FollowBacking bool
	// AllowInUse reads an image even if another program writes it.
	AllowInUse bool
	// AllowModified reads an export even if it has changed since. File.Verification then has a warning.
	AllowModified bool
}

// LoadOptions say how Load opens an image.
type LoadOptions struct {
	Options
	// Disk names the member of an archive to read. It may be empty if the archive has one disk.
	Disk string
	// Unpacked, if set, is called with the size of a temporary copy while that is written.
	Unpacked func(bytes int64)
}

// File is an open image. It implements Source.
type File struct {
	source   Source
	opener   *opener
	verifier *verifier
}

// Open reads the raw or qcow2 image in a file or block device, and runs no other program. It takes
// f over, and closes it on failure.
func Open(f *os.File, o Options) (*File, error) {
	return (&opener{LoadOptions: LoadOptions{Options: o}, plain: true}).open(context.Background(), f)
}

// Load is Open for every supported image. It also reads pipes, compressed files and archives, and
// runs qemu-img, qemu-nbd or xz if the format needs them. The image is readable until ctx ends.
func Load(ctx context.Context, f *os.File, o LoadOptions) (*File, error) {
	return (&opener{LoadOptions: o}).open(ctx, f)
}

// Size implements Source.
func (f *File) Size() int64 { return f.source.Size() }

// Streamed reports whether the image is read as a stream, so that Size may still grow.
func (f *File) Streamed() bool {
	_, is := f.source.(*rawStream)
	return is
}

// Resembles describes the content of an image that was opened as Raw, if it seems to be something else.
func (f *File) Resembles() string { return f.opener.resembles }

// Next implements Source. It withholds the last chunk if a file has changed since it was opened,
// or if the disk does not match the checksum of its export.
func (f *File) Next(ctx context.Context, off int64) (Chunk, error) {
	c, err := f.source.Next(ctx, off)
	if err != nil || c.End() == f.Size() {
		if changed := f.opener.checkUnchanged(); changed != nil {
			return Chunk{}, changed
		}
	}
	if err == nil {
		err = f.verifier.add(c, f.Size())
	}
	if err != nil {
		return Chunk{}, err
	}
	return c, nil
}

var _ io.Closer = (*File)(nil) // an import closes a Source that can be closed

// Close closes the image and its backing files.
func (f *File) Close() error { return f.opener.close() }

// WriteFile writes a sparse raw image. It replaces path only once the image is complete and synced,
// and fails with ErrInUse if a guest has that file open.
func WriteFile(ctx context.Context, path string, s Source) error {
	return replaceImage(path, s.Size(), func(f imageFile) error { return writeNonZero(ctx, f, s) })
}

func replaceImage(path string, size int64, fill func(imageFile) error) error {
	if err := checkReplaceable(path); err != nil {
		return err
	}
	created, suffix := false, ".partial-"+rand.Text()[:12]
	err := vfs.Replace(vfs.OS(), path, suffix, 0o600, func(f vfs.File) error {
		created = true
		if err := f.Truncate(size); err != nil { // fail early if the file system has a lower limit
			return err
		}
		written, err := os.Open(path + suffix) // f is only for writing
		if err != nil {
			return err
		}
		defer written.Close()
		if err := fill(imageFile{f, written}); err != nil {
			return err
		}
		return checkReplaceable(path) // a guest may have started meanwhile
	})
	if !created {
		return fmt.Errorf("cannot create %s: %w", path, errors.Unwrap(err)) // without the temporary name
	}
	return err
}

type sparseFile interface {
	WriteAt(p []byte, off int64) (int, error)
	Truncate(size int64) error
}

// imageFile is a new image that is not complete yet.
type imageFile struct {
	sparseFile
	written *os.File // the same file, for reading
}

// writeNonZero copies a disk to an empty file, and leaves holes for its zeros.
func writeNonZero(ctx context.Context, f sparseFile, s Source) error {
	err := Each(ctx, s, func(c Chunk) error { return c.writeTo(f) })
	if err != nil {
		return err
	}
	return f.Truncate(s.Size())
}

func (c Chunk) writeTo(f io.WriterAt) error {
	for part := range c.NonZero(Alignment) {
		if _, err := f.WriteAt(part.Data, part.Offset); err != nil {
			return err
		}
	}
	return nil
}
