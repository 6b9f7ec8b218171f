package diskimage

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// A VMDK is a text descriptor that lists extent files, or one sparse extent with the descriptor
// inside. The formats are in VMware's "Virtual Disk Format 5.0".
const (
	vmdkSparseMagic   = "KDMV"
	vmdkDeltaMagic    = "COWD"
	vmdkSESparseMagic = "\xbe\xba\xfe\xca\x00\x00\x00\x00"
)

var errOneExtent = invalidf(`it is one extent of a VMDK: import the descriptor, the small .vmdk file beside it, with --follow-backing`)

type vmdkDescriptor struct {
	values   map[string]string // by lower-case key
	extents  []vmdkExtent
	complete bool // the disk database, which follows the extents, is there
}

type vmdkExtent struct {
	kind, name   string
	size, offset int64 // in bytes
}

var extentLine = regexp.MustCompile(`^\w+\s+(\d{1,13})\s+(\w+)(?:\s+"([^"]*)"(?:\s+(\d{1,13}))?)?$`)

func parseVMDKDescriptor(text []byte) (vmdkDescriptor, error) {
	d := vmdkDescriptor{values: map[string]string{}}
	content, _, _ := strings.Cut(string(text), "\x00")
	for line := range strings.Lines(content) {
		line = strings.TrimSpace(line)
		if words := strings.Fields(line); len(words) > 0 && slices.Contains([]string{"RW", "RDONLY", "NOACCESS"}, words[0]) {
			m := extentLine.FindStringSubmatch(line)
			if m == nil {
				return d, invalidf("its descriptor is truncated or corrupt at %.100q", line)
			}
			sectors, _ := strconv.ParseInt(m[1], 10, 64) // the pattern has checked the numbers
			first, _ := strconv.ParseInt(m[4], 10, 64)   // 0 if it is missing
			d.extents = append(d.extents, vmdkExtent{m[2], m[3], sectors * sector, first * sector})
		} else if key, value, found := strings.Cut(line, "="); found {
			d.values[strings.ToLower(strings.TrimSpace(key))] = strings.Trim(value, "\" \t")
			d.complete = d.complete || strings.HasPrefix(key, "ddb.")
		}
	}
	return d, nil
}

// parent returns the disk that a snapshot or linked clone depends on, if any.
func (d vmdkDescriptor) parent() (link, error) {
	l := link{name: d.values["parentfilenamehint"], format: formatVMDK, cid: d.values["parentcid"]}
	if l.name == "" && strings.Trim(l.cid, "fF0") != "" {
		return l, invalidf("it holds only the changes to a parent disk that it does not name: export the whole disk")
	}
	return l, nil
}

// openVMDK opens one disk of a chain. cid is the content ID that its child expects, if it has one.
func (o *opener) openVMDK(ctx context.Context, in *input, cid string) (layer, link, error) {
	text, embedded, err := vmdkDescriptorText(in)
	if err != nil {
		return nil, link{}, err
	}
	d, err := parseVMDKDescriptor(text)
	if err != nil {
		return nil, link{}, err
	}
	parent, err := d.parent()
	var m *mapped
	switch {
	case err != nil:
	case embedded && len(d.extents) != 1:
		err = errOneExtent
	case cid != "" && !strings.EqualFold(strings.TrimLeft(cid, "0"), strings.TrimLeft(d.values["cid"], "0")):
		err = invalidf("it has changed since its snapshot was taken, or belongs to another disk: its CID is not %.20q", cid)
	case embedded:
		m, err = o.openMapped(ctx, newQEMUImage(formatVMDK, in), func(int64) *input { return in })
	default:
		m, err = o.openExtents(ctx, in, d)
	}
	if err == nil && parent.name != "" && !m.showsAbsent {
		err = invalidf("it is a snapshot, which needs QEMU 6.1 or newer: upgrade that, or %s", convert)
	}
	return m, parent, err
}

func vmdkDescriptorText(in *input) (text []byte, embedded bool, err error) {
	head, err := in.head()
	switch magic := identify(head).magic; {
	case err != nil:
		return nil, false, err
	case magic == vmdkDeltaMagic, magic == vmdkSESparseMagic:
		return nil, false, errOneExtent
	case magic != vmdkSparseMagic:
		text, err = in.bytes(0, min(in.size, maxDescriptor))
		return text, false, err
	}
	if err := checkSparseExtent(in); err != nil {
		return nil, false, err
	}
	first, sectors := le.Uint64(head[28:]), le.Uint64(head[36:])
	text, err = in.bytes(int64(first*sector), int64(min(sectors, maxDescriptor/sector)*sector))
	return text, true, err
}

// checkSparseExtent refuses what QEMU would read as a descriptor, or as zeros.
func checkSparseExtent(in *input) error {
	head, err := in.bytes(0, sector)
	switch magic := identify(head).magic; {
	case err != nil:
		return err
	case magic == vmdkSparseMagic && le.Uint64(head[12:]) == 0: // QEMU would open the files that it names
		return invalidf("it is a sparse VMDK without a capacity")
	case magic == vmdkDeltaMagic && int64(le.Uint32(head[28:]))*sector > in.size: // the first free sector
		return in.truncated()
	}
	return nil
}

// openExtents opens the files of a descriptor, and gives QEMU a descriptor that names only those.
func (o *opener) openExtents(ctx context.Context, from *input, d vmdkDescriptor) (*mapped, error) {
	var (
		text  = "CID=0\nparentCID=ffffffff\ncreateType=\"vmfs\"\n"
		files []*input
		ends  []int64
		size  int64
	)
	for i, e := range d.extents {
		flat := e.kind == "FLAT" || e.kind == "VMFS"
		if !flat && !slices.Contains([]string{"SPARSE", "VMFSSPARSE", "SESPARSE"}, e.kind) || e.size == 0 {
			return nil, invalidf("it has an extent of the unsupported type %.20q, or an empty one: clone it to an ordinary disk in VMware", e.kind)
		}
		in, err := o.follow(from, "extent file", e.name)
		if err != nil {
			return nil, err
		}
		if flat {
			text += fmt.Sprintf("RW %d FLAT \"/dev/fd/%d\" %d\n", e.size/sector, firstImageFD+1+i, e.offset/sector)
			if e.offset+e.size > in.size {
				err = in.truncated()
			}
		} else {
			text += fmt.Sprintf("RW %d %s \"/dev/fd/%d\"\n", e.size/sector, e.kind, firstImageFD+1+i)
			err = checkSparseExtent(in)
		}
		if err != nil {
			return nil, fmt.Errorf("extent file %q: %w", e.name, err)
		}
		size += e.size
		files, ends = append(files, in), append(ends, size)
	}
	if len(files) == 0 || !d.complete {
		return nil, invalidf(`its descriptor is truncated: it lacks the extents or the "ddb." lines after them: copy it again`)
	}
	fd, err := unix.MemfdCreate("vmdk", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("memfd_create", err)
	}
	descriptor := os.NewFile(uintptr(fd), "descriptor")
	defer descriptor.Close()
	if _, err := descriptor.WriteString(text); err != nil {
		return nil, err
	}
	image := newQEMUImage(formatVMDK, &input{file: descriptor})
	for i, in := range files {
		image.files = append(image.files, in.file)
		if in.device != nil {
			image.options[fmt.Sprintf("extents.%d.cache.direct", i)] = true
		}
	}
	m, err := o.openMapped(ctx, image, func(off int64) *input {
		i, _ := slices.BinarySearch(ends, off+1)
		return files[min(i, len(files)-1)]
	})
	if err == nil && m.size != size {
		err = invalidf("its extent files hold %d bytes, but its descriptor lists %d: copy all of them again", m.size, size)
	}
	return m, err
}
