package diskimage

import (
	"bytes"
	"context"
	"io"
	"path/filepath"
	"slices"
	"strings"
)

// ProbeBytes is how much of an image Detect needs.
const ProbeBytes = 512

const (
	sector    = 512
	headBytes = 8192 // holds a GPT header for either sector size
)

// Formats that only Load reads.
const (
	formatVMDK  = "vmdk"
	formatVHD   = "vhd"
	formatVHDX  = "vhdx"
	formatVDI   = "vdi"
	formatTar   = "tar"
	formatGzip  = "gzip"
	formatXZ    = "xz"
	formatZstd  = "zstd"
	formatBzip2 = "bzip2"
)

const (
	unpack   = "unpack it first"
	convert  = `convert it with "qemu-img convert -O qcow2"`
	restore  = "restore it to a raw file first"
	download = "check that the download succeeded"
	forceRaw = "if it is a raw disk, use --format raw"
)

// signature identifies content that is not a raw disk. It has a format, or advice if none reads it.
type signature struct {
	offset         int
	magic          string
	what           string
	format, advice string
}

var signatures = []signature{
	{0, qcow2Magic, "a qcow2 image", Qcow2, ""},
	{0, vmdkSparseMagic, "a VMDK image", formatVMDK, ""},
	{0, vmdkDeltaMagic, "a VMDK image", formatVMDK, ""},
	{0, vmdkSESparseMagic, "a VMDK image", formatVMDK, ""},
	{0, vhdMagic, "a VHD image", formatVHD, ""},
	{0, "vhdxfile", "a VHDX image", formatVHDX, ""},
	{64, "\x7f\x10\xda\xbe", "a VDI image", formatVDI, ""},
	{257, "ustar", "an OVA or tar archive", formatTar, ""},
	{0, "\x1f\x8b\x08", "a gzip file", formatGzip, ""},
	{0, "\xfd7zXZ\x00", "an xz file", formatXZ, ""},
	{0, "\x28\xb5\x2f\xfd", "a zstd file", formatZstd, ""},
	{0, "\x50\x2a\x4d\x18", "a zstd file", formatZstd, ""}, // pzstd begins with a skippable frame
	{4, "1AY&SY", "a bzip2 file", formatBzip2, ""},

	{0, "\x04\x22\x4d\x18", "an lz4 file", "", `pipe "lz4 -dc FILE" into "isergate volume import - NAME"`},
	{0, "\x02\x21\x4c\x18", "an lz4 file", "", unpack},
	{0, "\x89LZO\x00", "an lzop file", "", unpack},
	{0, "LZIP\x01", "an lzip file", "", unpack},
	{0, "\x5d\x00\x00\x80\x00\xff\xff", "an lzma file", "", unpack},
	{0, "PK\x03\x04", "a zip archive", "", unpack},
	{0, "PK\x07\x08", "a zip archive", "", unpack},
	{0, "7z\xbc\xaf\x27\x1c", "a 7z archive", "", unpack},
	{0, "Rar!\x1a\x07", "a RAR archive", "", unpack},
	{0, "MSCF\x00\x00\x00\x00", "a CAB archive", "", unpack},
	{0, "07070", "a cpio archive", "", unpack},
	{0, "shdw\x00\x00\x00", "an Apple sparse image (ASIF)", "", restore},
	{0, "MSWIM\x00", "a WIM archive", "", "apply it to a disk first"},
	{0, "VMA\x00", "a Proxmox backup", "", `take its disks out with "vma extract"`},
	{0, "QED\x00", "a QED image", "", convert},
	{0, "WithoutFreeSpace", "a Parallels image", "", convert},
	{0, "WithouFreSpacExt", "a Parallels image", "", convert},
	{0, "Bochs Virtual HD", "a Bochs image", "", convert},
	{0, "\x3a\xff\x26\xed", "an Android sparse image", "", `convert it with "simg2img"`},
	{0, "EVF\t\r\n\xff\x00", "an EWF image", "", restore},
	{0, "partclone-image", "a Partclone image", "", restore},
	{0, "\x00ntfsclone-image", "an ntfsclone image", "", restore},
	{0, "rbd diff v", "an RBD diff", "", restore},
	{0, "rbd image v", "an RBD export of format 2", "", "export it with --export-format 1"},
	{0, "btrfs-stream\x00", "a btrfs send stream", "", restore},
	{8, "\xac\xcb\xba\xf5\x02\x00\x00\x00", "a ZFS send stream", "", restore},
	{0, "QEVM\x00", "the saved memory of a guest", "", "import its disk instead"},
	{0, "Salted__", "an encrypted file", "", "decrypt it first"},
	{0, "age-encryption.org/", "an encrypted file", "", "decrypt it first"},
	{0, sparseMagic, "a sparse stream", "", "send it to the API with format=sparse"},
}

// textSignatures match in lower case, after a byte order mark and white space.
var textSignatures = []signature{
	{0, "# disk descriptorfile", "a VMDK descriptor", formatVMDK, ""},
	{0, "<!doctype", "a web page", "", download},
	{0, "<html", "a web page", "", download},
	{0, "<?xml", "an XML document", "", download + "; for an OVF, import the disk that it names"},
	{0, "version https://git-lfs", "a Git LFS pointer", "", `fetch the image with "git lfs pull"`},
}

// identify returns the signature that the start of a file has, or that of Raw.
func identify(head []byte) signature {
	for _, s := range signatures {
		if bytes.HasPrefix(head[min(s.offset, len(head)):], []byte(s.magic)) {
			return s
		}
	}
	text := bytes.ToLower(bytes.TrimLeft(head[:min(len(head), ProbeBytes)], "\ufeff \t\r\n"))
	for _, s := range textSignatures {
		if bytes.HasPrefix(text, []byte(s.magic)) {
			return s
		}
	}
	return signature{format: Raw}
}

func (s signature) refuse() error {
	if s.advice == "" {
		s.advice = `import it with "isergate volume import"`
	}
	return invalidf("it is %s: %s; --format raw imports its bytes unchanged", s.what, s.advice)
}

// Detect returns Raw or Qcow2 for the start of an image, and an error for other known formats.
func Detect(head []byte) (string, error) {
	s := identify(head)
	if s.format != Raw && s.format != Qcow2 {
		return "", s.refuse()
	}
	return s.format, nil
}

var (
	imageExtensions      = []string{".qcow", ".qcow2", ".vmdk", ".vhd", ".vhdfixed", ".vpc", ".vhdx", ".avhd", ".avhdx", ".vdi"}
	compressedExtensions = []string{".gz", ".xz", ".zst", ".zstd", ".bz2"}
	unfinishedExtensions = []string{".part", ".partial", ".crdownload", ".download", ".filepart", ".aria2"}
	otherExtensions      = strings.Fields(`.ova .ovf .tar .tgz .txz .tzst .tbz2 .box .xva .vma .zip .7z .rar .cab .wim .esd
		.lz4 .lzo .lz .lzma .br .z .qed .hds .dmg .asif .e01 .vbk .vib .tib .tibx .gpg .age .torrent .html .vmx .vmem .vmsn .nvram`)
)

func extension(name string) string { return strings.ToLower(filepath.Ext(name)) }

// NameContradictsRaw reports whether a file's extension belongs to something other than a raw disk.
func NameContradictsRaw(name string) bool { return checkRawName(name) != nil }

func checkRawName(name string) error {
	switch ext := extension(name); {
	case slices.Contains(unfinishedExtensions, ext), strings.HasPrefix(ext, ".partial-"):
		return invalidf("its name ends in %q, so its transfer has not finished: repeat it; %s", ext, forceRaw)
	case strings.HasSuffix(strings.ToLower(name), "-flat.vmdk"):
		return invalidf(`it is an extent of a VMDK: import the descriptor, whose name lacks "-flat", with --follow-backing; %s`, forceRaw)
	case len(ext) == len(".000000001") && strings.HasPrefix(ext, ".0000"):
		return invalidf(`it is one piece of an OVA's disk: join the pieces with "cat"; %s`, forceRaw)
	case isVHDName(name):
		return invalidf("its name ends in %s, but it has no VHD footer, so it is probably truncated: copy it again; %s", ext, forceRaw)
	case slices.Contains(imageExtensions, ext), slices.Contains(compressedExtensions, ext):
		return invalidf("its name ends in %s, but its content is not of that format: check that it is complete; %s", ext, forceRaw)
	case slices.Contains(otherExtensions, ext):
		return invalidf("its name ends in %s, and its content is of no supported format: unpack or convert it; %s", ext, forceRaw)
	}
	return nil
}

// checkRaw refuses a file without a signature whose size shows that it is not a whole disk.
func checkRaw(head []byte, size int64) error { return checkWhole(head, size, forceRaw) }

// checkRawBacking is checkRaw for a backing file, to which --format does not apply.
func (in *input) checkRawBacking() error {
	head, err := in.head()
	if err != nil {
		return err
	}
	return checkWhole(head, in.size, `if it is a whole raw disk, merge the chain with "qemu-img convert" first`)
}

func checkWhole(head []byte, size int64, override string) error {
	binary := func(r rune) bool { return r < ' ' && r != '\t' && r != '\r' && r != '\n' }
	switch needed := neededSize(head); {
	case size < needed:
		return invalidf("it is truncated: it has %d bytes, and its partition table or file system needs %d: copy it again; %s", size, needed, override)
	case size%sector == 0:
		return nil
	case !bytes.ContainsFunc(head, binary):
		return invalidf("it is text that begins with %.60q: %s; %s", head, download, override)
	}
	return invalidf("its %d bytes are not whole sectors, so it is truncated or not a disk: %s; %s", size, download, override)
}

// ReadDetectedRaw is ReadRaw for an image that Detect, rather than the user, has called raw. It
// fails if the image turns out to be truncated, a fixed VHD, or no disk.
func ReadDetectedRaw(r io.Reader, size int64) (Source, error) {
	head, err := read(r, min(size, headBytes))
	if err != nil {
		return nil, err
	}
	if err := checkRaw(head, size); err != nil {
		return nil, err
	}
	return footerless{ReadRaw(io.MultiReader(bytes.NewReader(head), r), size)}, nil
}

type footerless struct{ Source }

func (f footerless) Next(ctx context.Context, off int64) (Chunk, error) {
	c, err := f.Source.Next(ctx, off)
	if err == nil && c.End() == f.Size() && endsInVHDFooter(c.Data) {
		err = signature{what: "a fixed VHD image"}.refuse()
	}
	return c, err
}
