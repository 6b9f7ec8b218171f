package diskimage

import (
	"context"
	"encoding/json"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// Origin is the volume or snapshot of which a file is an export.
type Origin struct {
	Name         string `json:"name"`                    // VOLUME or VOLUME@SNAPSHOT, for messages
	SnapshotUUID string `json:"snapshot_uuid,omitempty"` // empty for a live volume
}

// stamp is what an export records about itself, as JSON. A qcow2 image has it in a header extension,
// which QEMU ignores and preserves. A raw image has it in an extended attribute.
type stamp struct {
	Origin
	// Of a qcow2 image as it was written. A rebase changes its backing file, and voids the other two.
	Backing     string `json:"backing,omitempty"`
	BackingUUID string `json:"backing_snapshot_uuid,omitempty"`
	FileBytes   int64  `json:"file_bytes,omitempty"`
	// Of a raw image as it was written, in seconds of Unix time.
	Modified int64 `json:"modified,omitempty"`

	// Release 0.5.0 wrote none of the following.
	Checksum      *checksum `json:"checksum,omitempty"`      // of the disk, including the backing files
	ModifiedNanos int64     `json:"modified_ns,omitempty"`   // the file's time; 0 if it could not be set
	BackingFiles  string    `json:"backing_files,omitempty"` // their fingerprint
}

const (
	extensionStamp = 0x49534752 // "ISGR"
	attributeStamp = "user.isergate.export"
)

// parseStamp returns nil for anything but a stamp.
func parseStamp(text []byte) *stamp {
	var s stamp
	if json.Unmarshal(text, &s) != nil || s.Name == "" {
		return nil
	}
	return &s
}

// RecordOrigin is RecordExport without a context.
func RecordOrigin(path string, origin Origin) error {
	return RecordExport(context.Background(), path, origin)
}

// RecordExport reads a raw image, and records its origin and checksum. It fails with
// errors.ErrUnsupported on a file system without extended attributes.
func RecordExport(ctx context.Context, path string, origin Origin) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	s := stamp{Origin: origin, Modified: info.ModTime().Unix(), ModifiedNanos: info.ModTime().UnixNano()}
	if err := s.setAttribute(f); err != nil { // before the image is read in vain
		return err
	}
	sum, err := checksumOf(ctx, chain{&input{file: f, size: info.Size()}}, nil)
	if err != nil {
		return err
	}
	s.Checksum = &sum
	if err := s.setAttribute(f); err != nil {
		return err
	}
	return f.Sync()
}

func (s stamp) setAttribute(f *os.File) error {
	text, _ := json.Marshal(s) // it holds only strings and numbers
	return unix.Fsetxattr(int(f.Fd()), attributeStamp, text, 0)
}

// exportInfo describes one file of a chain.
type exportInfo struct {
	format   string
	size     int64   // of the disk
	origin   *Origin // nil if it is not recorded
	modified bool    // since the export, so that origin may be out of date
	backing  link

	checksum     *checksum // nil if it is not recorded
	touched      bool      // its time or backing file is new, which a copy or a merge also causes
	backingFiles string    // their fingerprint at the export
}

// setStamp fills in what the stamps of both formats have in common.
func (e *exportInfo) setStamp(s *stamp, file os.FileInfo) {
	e.origin, e.checksum, e.backingFiles = &s.Origin, s.Checksum, s.BackingFiles
	newTime := s.ModifiedNanos != 0 && s.ModifiedNanos != file.ModTime().UnixNano()
	e.touched = newTime || s.Backing != e.backing.name
}

// inspect describes a raw or qcow2 image. An empty format is detected.
func (in *input) inspect(format string) (exportInfo, error) {
	info, err := in.file.Stat()
	if err != nil {
		return exportInfo{}, err
	}
	text := make([]byte, 1024)
	n, _ := unix.Fgetxattr(int(in.file.Fd()), attributeStamp, text) // most files have none
	raw := exportInfo{format: Raw, size: in.size}
	if s := parseStamp(text[:max(n, 0)]); s != nil && format != Qcow2 {
		raw.setStamp(s, info)
		raw.modified = info.ModTime().Unix() != s.Modified
		return raw, nil
	}
	head, err := in.head()
	if s := identify(head); err != nil || format == Raw || format == "" && s.format == Raw {
		return raw, err
	} else if s.format != Qcow2 {
		return raw, invalidf("it is not a raw or qcow2 image, or not of the format that its overlay states")
	}
	q, backing, err := openQcow2(in)
	if err != nil {
		return raw, err
	}
	e := exportInfo{format: Qcow2, size: q.Size(), backing: backing}
	if s := q.stamp; s != nil {
		asWritten := s.Backing == backing.name
		e.setStamp(s, info)
		if e.modified = asWritten && in.size > s.FileBytes; asWritten && in.size < s.FileBytes {
			err = invalidf(`it is truncated, or "qemu-img commit" has emptied it: it has %d of its %d bytes: copy it again, `+
				`or after a commit, merge the chain with "qemu-img convert"`, in.size, s.FileBytes)
		}
	}
	return e, err
}

// checkOrigin fails if the file is known to be an export of something other than a snapshot. A
// modified file may hold any snapshot: the caller must refuse it unless a checksum covers it.
func (e exportInfo) checkOrigin(snapshot string) error {
	switch {
	case snapshot == "", e.origin == nil, e.modified, e.origin.SnapshotUUID == snapshot:
		return nil
	case e.origin.SnapshotUUID == "":
		return invalidf("it is an export of the live volume %.200q, not of the snapshot with UUID %.40q", e.origin.Name, snapshot)
	}
	return invalidf("it is an export of %.200q with UUID %.40q, not of the snapshot with UUID %.40q", e.origin.Name, e.origin.SnapshotUUID, snapshot)
}

// checkBacking fails if an export's backing file has been replaced with another export.
func (l link) checkBacking(in *input) error {
	if l.snapshot == "" {
		return nil
	}
	e, err := in.inspect(l.format)
	if err == nil {
		err = e.checkOrigin(l.snapshot)
	}
	if err != nil {
		return fmt.Errorf("its backing file %q: %w", l.name, err)
	}
	return nil
}
