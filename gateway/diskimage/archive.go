package diskimage

import (
	"archive/tar"
	"context"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/hex"
	"encoding/xml"
	"hash"
	"io"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
)

const (
	maxMembers    = 200 // more is a file system tree, in which an initrd.img is not the disk
	maxDescriptor = 4 << 20
)

// member is a regular file in a tar archive.
type member struct {
	name         string
	index        int // among all entries
	offset, size int64
	sparse       bool // not stored in one piece
	disk         bool // the OVF lists it as a disk
}

// fromArchive opens a disk in an OVA or another tar archive, where it lies.
func (o *opener) fromArchive(ctx context.Context, in *input) (Source, error) {
	if err := o.unwrap(); err != nil {
		return nil, err
	}
	members, err := listMembers(in)
	if err == nil {
		err = checkOVF(in, members)
	}
	if err != nil {
		return nil, err
	}
	m, err := o.chooseDisk(members)
	if err == nil {
		err = checkManifest(ctx, in, members, m)
	}
	switch {
	case err != nil:
		return nil, err
	case m.sparse:
		return o.fromStream(ctx, m.content(in), m.name)
	}
	return o.fromFile(ctx, in.section(m.offset, m.size, m.name))
}

func listMembers(in *input) (members []member, _ error) {
	file := in.reader()
	archive := tar.NewReader(file)
	for index := range maxMembers + 1 {
		h, err := archive.Next()
		if err == io.EOF {
			return members, nil
		} else if err != nil {
			return nil, corruptStream(formatTar, err)
		}
		m := member{name: path.Clean(h.Name), index: index, size: h.Size, sparse: h.Typeflag == tar.TypeGNUSparse}
		m.offset, _ = file.Seek(0, io.SeekCurrent) // it cannot fail
		for key := range h.PAXRecords {
			m.sparse = m.sparse || strings.HasPrefix(key, "GNU.sparse.")
		}
		if (h.Typeflag == tar.TypeReg || m.sparse) && !strings.HasPrefix(path.Base(m.name), "._") { // macOS adds those
			members = append(members, m)
		}
	}
	return nil, invalidf("it is an archive of more than %d files, not of disks: import a disk image instead", maxMembers)
}

func (m member) content(in *input) io.Reader {
	archive := tar.NewReader(in.reader())
	for range m.index + 1 {
		_, _ = archive.Next() // Read repeats a failure
	}
	return decompressed{archive, formatTar}
}

var extentName = regexp.MustCompile(`-(flat|[sf]\d{3})\.vmdk$`)

func (o *opener) chooseDisk(members []member) (member, error) {
	var disks []member
	var names []string
	for _, m := range members {
		if !o.diskChosen && o.Disk != "" && m.name == path.Clean(o.Disk) {
			o.diskChosen = true
			return m, nil
		}
		if extentName.MatchString(m.name) && slices.ContainsFunc(members, func(d member) bool { return d.name == extentName.ReplaceAllString(m.name, ".vmdk") }) {
			continue // part of its descriptor's disk
		}
		if ext := extension(withoutCompression(m.name)); m.disk || ext == ".raw" || ext == ".img" || slices.Contains(imageExtensions, ext) {
			disks, names = append(disks, m), append(names, m.name)
		}
	}
	switch {
	case len(disks) == 0:
		return member{}, invalidf("it is an archive without a disk image: list it with \"tar -tf\", and name the disk with --disk")
	case o.Disk != "" && !o.diskChosen:
		return member{}, invalidf("it holds no file %q: its disks are %.200q", o.Disk, names)
	case len(disks) > 1:
		return member{}, invalidf("it holds %d disks, %.200q: import each into its own volume with --disk NAME", len(disks), names)
	}
	return disks[0], nil
}

// readDescriptor returns the content of the first member with an extension, if there is one.
func readDescriptor(in *input, members []member, ext string) ([]byte, error) {
	i := slices.IndexFunc(members, func(m member) bool { return extension(m.name) == ext })
	if i < 0 {
		return nil, nil
	}
	return io.ReadAll(io.LimitReader(members[i].content(in), maxDescriptor))
}

// checkOVF notices an OVA that ends between two members, which the tar format does not show.
// It marks the members that are disks.
func checkOVF(in *input, members []member) error {
	text, err := readDescriptor(in, members, ".ovf")
	if err != nil {
		return err
	}
	type disk struct {
		File string `xml:"fileRef,attr"`
	}
	var envelope struct {
		Disks []disk `xml:"DiskSection>Disk"`
		Files []struct {
			ID        string `xml:"id,attr"`
			Name      string `xml:"href,attr"`
			ChunkSize string `xml:"chunkSize,attr"`
		} `xml:"References>File"`
	}
	_ = xml.Unmarshal(text, &envelope) // the disks are usable without a descriptor
	for _, f := range envelope.Files {
		if f.ChunkSize != "" {
			return invalidf(`it holds %.200q in pieces: unpack it with "tar -xf", and join them with "cat"`, f.Name)
		}
		i := slices.IndexFunc(members, func(m member) bool { return m.named(f.Name) })
		if i < 0 {
			return invalidf(`it is truncated or incomplete: it lacks %.200q, which its OVF names: copy it again, or unpack it with "tar -xf"`, f.Name)
		}
		members[i].disk = f.ID != "" && slices.Contains(envelope.Disks, disk{f.ID})
	}
	return nil
}

// named reports whether a reference, which may be percent-encoded, is to this member.
func (m member) named(reference string) bool {
	decoded, err := url.PathUnescape(reference)
	return path.Base(m.name) == path.Base(reference) || err == nil && path.Base(m.name) == path.Base(decoded)
}

var (
	manifestLine = regexp.MustCompile(`(?m)^(SHA1|SHA256|SHA512) ?\((.+)\) ?= ?([[:xdigit:]]+)`)
	digests      = map[string]func() hash.Hash{"SHA1": sha1.New, "SHA256": sha256.New, "SHA512": sha512.New}
)

// checkManifest compares a disk with the digest in an OVA's manifest, if that has one.
func checkManifest(ctx context.Context, in *input, members []member, disk member) error {
	text, err := readDescriptor(in, members, ".mf")
	if err != nil {
		return err
	}
	for _, line := range manifestLine.FindAllStringSubmatch(string(text), -1) {
		if !disk.named(line[2]) {
			continue
		}
		digest, content := digests[line[1]](), disk.content(in)
		for err == nil {
			if _, err = io.CopyN(digest, content, 16*MaxChunk); ctx.Err() != nil {
				return context.Cause(ctx)
			}
		}
		if err != io.EOF {
			return err
		}
		if !strings.EqualFold(hex.EncodeToString(digest.Sum(nil)), line[3]) {
			return invalidf("it is corrupt: %.200q does not match the %s digest in its manifest: copy it again", disk.name, line[1])
		}
		break
	}
	return nil
}
