package diskimage

import (
	"cmp"
	"compress/flate"
	"encoding/binary"
	"io"
	"os"
	"sync"

	"github.com/klauspost/compress/zstd"
	"github.com/lima-vm/go-qcow2reader/image"
	"github.com/lima-vm/go-qcow2reader/image/qcow2"
	"github.com/lima-vm/go-qcow2reader/log"
)

// The library allocates what a header asks for. The first two limits are QEMU's.
const (
	maxClusterBits  = 21
	maxL1Entries    = 4 << 20
	maxSnapshots    = 1024 // the library keeps up to 128 KiB for each
	maxBackingFiles = 64
)

var configureQcow2 = sync.OnceFunc(func() {
	log.SetWarnFunc(nil) // checkQcow2 refuses what matters
	qcow2.SetDecompressor(qcow2.CompressionTypeZlib, func(r io.Reader) (io.ReadCloser, error) {
		return fullReader{flate.NewReader(r)}, nil
	})
	qcow2.SetDecompressor(qcow2.CompressionTypeZstd, func(r io.Reader) (io.ReadCloser, error) {
		d, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(4<<maxClusterBits))
		if err != nil {
			return nil, err
		}
		return fullReader{d.IOReadCloser()}, nil
	})
})

// fullReader fills the buffer: the library restarts a cluster's decompression after a short read.
type fullReader struct{ io.ReadCloser }

func (r fullReader) Read(p []byte) (int, error) { return io.ReadFull(r.ReadCloser, p) }

// checkQcow2 runs before the library sees the image, because that opens backing files at once.
func checkQcow2(head []byte, o Options) error {
	var h struct {
		qcow2.HeaderFieldsV2
		qcow2.HeaderFieldsV3
	}
	_, err := binary.Decode(head, binary.BigEndian, &h)
	has := func(bit int) bool { return h.Version > 2 && h.IncompatibleFeatures>>bit&1 != 0 }
	const convert = `"qemu-img convert -O qcow2"`
	switch {
	case err != nil:
		return invalidf("its header is truncated")
	case h.Magic.String() != qcow2.Magic:
		return invalidf("it is not qcow2: leave the format out to have it detected")
	case h.Version != 2 && h.Version != 3:
		return invalidf("it is not qcow2 version 2 or 3: convert it with %s", convert)
	case h.ClusterBits > maxClusterBits, h.L1Size > maxL1Entries, h.Size > 1<<62, has(qcow2.IncompatibleFeaturesCorruptBit):
		return invalidf(`it is corrupt: see "qemu-img check"`)
	case h.NbSnapshots > maxSnapshots:
		return invalidf("it has more than %d internal snapshots: drop them with %s", maxSnapshots, convert)
	case h.CryptMethod != qcow2.CryptMethodNone:
		return invalidf("it is encrypted: decrypt it with %s", convert)
	case has(qcow2.IncompatibleFeaturesExternalDataFileBit):
		return invalidf("it has an external data file: if you trust it, merge the two with %s", convert)
	case h.BackingFileOffset != 0 && !o.FollowBacking:
		return invalidf(`it has a backing file: check that with "qemu-img info", then use "isergate volume import --follow-backing"`)
	case o.depth > maxBackingFiles:
		return invalidf("its backing files form a loop, or a chain of more than %d", maxBackingFiles)
	}
	return nil
}

func openQcow2(f *os.File, head []byte, o Options) (disk, error) {
	if err := checkQcow2(head, o); err != nil {
		return nil, err
	}
	configureQcow2()
	var backingErr error
	img, err := qcow2.Open(f, func(r io.ReaderAt, format image.Type) (image.Image, error) {
		var d disk
		d, backingErr = openDisk(r.(*os.File), Options{string(format), true, o.depth + 1})
		return backing{cmp.Or[disk](d, rawDisk{}), format}, backingErr // the library closes even a failed one
	})
	switch {
	case backingErr != nil:
		return nil, backingErr
	case err != nil:
		return nil, invalidf("it is truncated or corrupt: %v", err)
	case img.Readable() != nil:
		return nil, invalidf("%v", img.Readable())
	}
	return qcow2Disk{img}, nil
}

type qcow2Disk struct{ *qcow2.Qcow2 }

func (d qcow2Disk) isHole(off, n int64) bool {
	e, err := d.Extent(off, n)
	return err == nil && e.Zero && e.Length >= n
}

// backing presents a backing file to the library.
type backing struct {
	disk
	format image.Type
}

func (b backing) Type() image.Type { return b.format }
func (backing) Readable() error    { return nil }

// Extent describes the whole range as one: the library applies the answer to all of its cluster.
func (b backing) Extent(off, n int64) (image.Extent, error) {
	return image.Extent{Start: off, Length: n, Zero: b.isHole(off, n)}, nil
}

// ReadAt reads zeros past the end: an overlay may be larger than its backing file.
func (b backing) ReadAt(p []byte, off int64) (int, error) {
	n := max(0, min(int64(len(p)), b.Size()-off))
	clear(p[n:])
	if err := readFull(b.disk, p[:n], off); err != nil {
		return 0, err
	}
	return len(p), nil
}
