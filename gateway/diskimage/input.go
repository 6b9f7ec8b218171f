package diskimage

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// input is the part of a file that holds an image. As a layer, it is a raw disk.
type input struct {
	file       *os.File
	device     *device // reads file if that is a block device
	base, size int64
	name       string // whose extension describes the content
	path       string // for the names of other files; empty if the image has no directory

	holeStart, holeEnd int64 // the last hole found
}

func (in *input) Size() int64 { return in.size }

func (in *input) reader() *io.SectionReader {
	var r io.ReaderAt = in.file
	if in.device != nil {
		r = in.device
	}
	return io.NewSectionReader(r, in.base, in.size)
}

// section returns a part of the input.
func (in *input) section(off, size int64, name string) *input {
	return &input{file: in.file, device: in.device, base: in.base + off, size: size, name: name}
}

// read fills p. It never takes the end of the file for zeros, as QEMU does.
func (in *input) read(p []byte, off int64) error {
	n, err := in.reader().ReadAt(p, off)
	switch {
	case n == len(p):
		return nil
	case errors.Is(err, io.EOF):
		return in.truncated()
	}
	return err
}

func (in *input) truncated() error {
	return invalidf("it is truncated: it refers to data beyond its %d bytes: copy it again", in.size)
}

func (in *input) bytes(off, n int64) ([]byte, error) {
	if n > in.size {
		return nil, in.truncated()
	}
	p := make([]byte, n)
	return p, in.read(p, off)
}

// holeAt returns the length of the file's hole at off, or 0 if it may have data there.
func (in *input) holeAt(off int64) int64 {
	if off < in.holeStart || off >= in.holeEnd {
		data, err := in.file.Seek(in.base+off, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) { // no more data, unless the file has shrunk
			data, err = in.file.Seek(0, io.SeekEnd)
		}
		if err != nil {
			return 0
		}
		in.holeStart, in.holeEnd = off, min(data-in.base, in.size)
	}
	return max(in.holeEnd-off, 0)
}

// statusOf is status for n bytes that an image has allocated at off. Preallocation leaves holes there.
func (in *input) statusOf(off, n int64) (state, int64, error) {
	if hole := in.holeAt(off); hole > 0 {
		return zero, min(hole, n), nil
	}
	return stored, n, nil
}

func (in *input) status(off int64) (state, int64, error) {
	if hole := in.holeAt(off); hole > 0 {
		return zero, hole, nil
	}
	return stored, MaxChunk, nil
}
