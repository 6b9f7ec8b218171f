package diskimage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
)

const maxWrappers = 4 // compression and archives around an image

var (
	errEmpty   = invalidf("it is empty: %s", download)
	errCorrupt = invalidf(`it is corrupt: see "qemu-img check"`)
	errLoop    = invalidf("its backing files form a loop")
	errNoFile  = invalidf("it is not a file or block device")
)

// opener takes an image out of its wrappers, and owns the files and processes that this needs.
type opener struct {
	LoadOptions
	plain bool // only raw and qcow2 files, without any other program

	wrappers   int
	diskChosen bool
	resembles  string
	claimed    []claimed
	closers    []io.Closer
}

func (o *opener) open(ctx context.Context, f *os.File) (*File, error) {
	o.closers = append(o.closers, f)
	source, err := o.source(ctx, f)
	v := &verifier{lenient: o.AllowModified || o.Format == Raw}
	if disk, ok := source.(chain); ok && err == nil {
		err = v.begin(ctx, disk)
	}
	switch {
	case ctx.Err() != nil:
		err = context.Cause(ctx)
	case err == nil && o.Disk != "" && !o.diskChosen:
		err = invalidf("it is not read as an archive: leave --disk out")
	}
	if err != nil {
		_ = o.close()
		return nil, err
	}
	return &File{source, o, v}, nil
}

func (o *opener) close() (err error) {
	for _, c := range slices.Backward(o.closers) {
		err = errors.Join(err, c.Close())
	}
	o.closers = nil
	return err
}

type closerFunc func()

func (f closerFunc) Close() error {
	f()
	return nil
}

func (o *opener) source(ctx context.Context, f *os.File) (Source, error) {
	if o.Format = canonical(o.Format); !slices.Contains([]string{"", Raw, Qcow2, formatVMDK, formatVHD, formatVHDX, formatVDI}, o.Format) {
		return nil, invalidf("unknown format %q: use raw, qcow2, vmdk, vhd, vhdx or vdi; compression and archives are always detected", o.Format)
	}
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	position, _ := f.Seek(0, io.SeekCurrent) // a pipe has none
	if !o.plain && position > 0 && info.Mode().Type() == fs.ModeDevice {
		rest, err := o.restOfDevice(f, position)
		if err != nil {
			return nil, err
		}
		return o.fromStream(ctx, rest, f.Name())
	}
	if !o.plain && (info.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) != 0 || position > 0) {
		return o.fromStream(ctx, o.interruptible(ctx, f), f.Name())
	}
	in, err := o.input(f)
	if err != nil {
		return nil, err
	}
	return o.fromFile(ctx, in)
}

// canonical translates QEMU's name for a format.
func canonical(format string) string {
	if format == "vpc" {
		return formatVHD
	}
	return format
}

// input claims a file or block device.
func (o *opener) input(f *os.File) (*input, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if kind := info.Mode().Type(); kind != 0 && kind != fs.ModeDevice {
		return nil, errNoFile
	}
	if !o.AllowInUse {
		if err := o.claim(f, info); err != nil {
			return nil, err
		}
	}
	in := &input{file: f, name: f.Name()}
	if f != os.Stdin {
		in.path = f.Name()
	}
	in.size, err = f.Seek(0, io.SeekEnd)
	if err == nil && info.Mode().Type() == fs.ModeDevice {
		in.device, err = o.openDevice(f)
	}
	return in, err
}

func (in *input) head() ([]byte, error) {
	if in.size == 0 {
		return nil, errEmpty
	}
	return in.bytes(0, min(in.size, headBytes))
}

// identify also finds a fixed VHD, which has its signature at the end.
func (in *input) identify() (signature, error) {
	head, err := in.head()
	if err != nil {
		return signature{}, err
	}
	tail, err := in.bytes(max(in.size-sector, 0), min(in.size, sector))
	if fixedVHDSize(tail) == in.size-sector || identify(head).format == Raw && endsInVHDFooter(tail) {
		return identify(tail), err
	}
	return identify(head), err
}

func (o *opener) fromFile(ctx context.Context, in *input) (Source, error) {
	s, err := in.identify()
	switch {
	case err != nil:
		return nil, err
	case o.Format == Raw:
		o.resembles = s.what
		return chain{in}, nil
	case !o.plain && s.format == formatTar:
		return o.fromArchive(ctx, in)
	case !o.plain && isCompression(s.format):
		return o.fromStream(ctx, in.reader(), in.name)
	case s.format == Raw && o.Format == "":
		head, err := in.head()
		if err == nil {
			err = checkRawName(in.name)
		}
		if err == nil {
			err = checkRaw(head, in.size)
		}
		return chain{in}, err
	}
	return o.chain(ctx, in, link{format: o.Format})
}

// link is an image's reference to its backing file.
type link struct {
	name     string
	format   string // empty: detected
	cid      string // the content ID that a VMDK expects of its parent
	snapshot string // the UUID that an incremental export expects of its parent
}

func (o *opener) chain(ctx context.Context, in *input, from link) (chain, error) {
	var c chain
	for seen := (fileSet{}); ctx.Err() == nil; {
		if info, err := in.file.Stat(); err != nil {
			return nil, err
		} else if !seen.add(info) {
			return nil, errLoop
		}
		l, backing, err := o.layer(ctx, in, from)
		if c = append(c, l); err == nil && backing.name == "" {
			return c, nil
		} else if err == nil {
			in, err = o.follow(in, "backing file", backing.name)
		}
		if err == nil {
			err = backing.checkBacking(in)
		}
		if err != nil && from.name != "" {
			return nil, fmt.Errorf("backing file %q: %w", from.name, err)
		} else if err != nil {
			return nil, err
		}
		from = backing
	}
	return nil, context.Cause(ctx)
}

// fileSet holds the device and inode numbers of files.
type fileSet map[[2]uint64]bool

// add reports whether the file is new to the set.
func (s fileSet) add(info fs.FileInfo) bool {
	stat, before := info.Sys().(*syscall.Stat_t), len(s)
	s[[2]uint64{uint64(stat.Dev), stat.Ino}] = true
	return len(s) > before
}

func (o *opener) layer(ctx context.Context, in *input, from link) (l layer, backing link, err error) {
	s, err := in.identify()
	switch stated := canonical(from.format); {
	case err != nil:
	case stated == Raw, stated == "" && s.format == Raw:
		if l = in; from.name != "" {
			err = in.checkRawBacking()
		}
	case s.format != "" && stated != "" && stated != s.format && from.name == "":
		err = invalidf("it is not %s: leave the format out to have it detected", stated)
	case s.format != "" && stated != "" && stated != s.format:
		err = invalidf("it is not %q, the format that its overlay states", stated)
	case s.format == Qcow2:
		return openQcow2(in)
	case o.plain:
		err = s.refuse()
	case s.format == formatVMDK:
		return o.openVMDK(ctx, in, from.cid)
	case s.format == formatVHD:
		l, err = o.openVHD(ctx, in)
	case s.format == formatVHDX:
		l, err = o.openVHDX(ctx, in)
	case s.format == formatVDI:
		l, err = o.openMapped(ctx, newQEMUImage("vdi", in), func(int64) *input { return in })
	default:
		err = s.refuse()
	}
	return l, link{}, err
}

// follow opens a file that an image names, if that is allowed.
func (o *opener) follow(from *input, role, name string) (*input, error) {
	switch {
	case from.path == "":
		return nil, invalidf("it needs the %s %.200q: put the uncompressed files in a directory, and import the image from there with --follow-backing", role, name)
	case !o.FollowBacking:
		return nil, invalidf(`it needs the %s %.200q: if you trust the image, use "isergate volume import --follow-backing"`, role, name)
	}
	name = nextInChain(from.path, name)
	f, err := os.OpenFile(name, os.O_RDONLY|unix.O_NONBLOCK, 0) // a FIFO would block
	if err != nil {
		return nil, invalidf("cannot open its %s %.200q: %v", role, name, errors.Unwrap(err))
	}
	o.closers = append(o.closers, f)
	in, err := o.input(f)
	if err != nil {
		return nil, fmt.Errorf("%s %q: %w", role, name, err)
	}
	return in, nil
}

// unwrap counts a level of compression or an archive.
func (o *opener) unwrap() error {
	if o.wrappers++; o.wrappers > maxWrappers {
		return invalidf("it has more than %d levels of compression and archives: %s", maxWrappers, unpack)
	}
	return nil
}
