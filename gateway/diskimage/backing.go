package diskimage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"unicode/utf8"

	"golang.org/x/sys/unix"
)

// Backing is an earlier export on which an overlay can be written.
type Backing struct {
	// Warnings say what could not be verified.
	Warnings []string

	overlay      string // the path of the new file
	name, format string // as the overlay states them
	snapshot     string

	export   exportInfo  // of the first file
	files    []chainFile // the earlier export, and then its backing files
	checksum *checksum   // of their disk; nil until it can be relied on
}

// FindExport returns the file next to overlay that is an export of the snapshot with a UUID. It
// returns an empty path if there is none.
func FindExport(overlay, snapshot string) (string, error) {
	// CheckBacking reports the faults of the file that is found.
	return findNextTo(overlay, func(_ string, e exportInfo) bool { return e.origin.SnapshotUUID == snapshot })
}

// CheckReplace fails if an incremental export next to path is backed by that file, unless the new
// file has the same format and snapshot UUID.
func CheckReplace(path, format, snapshot string) error {
	old, err := os.Stat(path)
	if err != nil { // usually there is none
		return nil
	}
	overlay, _ := findNextTo(path, func(file string, e exportInfo) bool { // a directory may be writable but not readable
		backing, err := os.Stat(pathFrom(file, e.backing.name))
		same := snapshot != "" && e.backing.snapshot == snapshot && e.backing.format == format
		return err == nil && os.SameFile(backing, old) && !same
	})
	if overlay == "" {
		return nil
	}
	return invalidf("%q is the backing file of %q, which would then hold wrong data: choose another name, or delete the later files of the chain first", path, overlay)
}

// findNextTo returns the first matching export in the directory of path, or an empty path.
func findNextTo(path string, matches func(file string, e exportInfo) bool) (string, error) {
	dir, _ := filepath.Split(path)
	entries, err := os.ReadDir(dir + ".")
	for _, entry := range entries {
		if !entry.Type().IsRegular() || strings.HasPrefix(extension(entry.Name()), ".partial-") {
			continue
		}
		if e, _, _ := inspectFile(dir+entry.Name(), ""); e.origin != nil && matches(dir+entry.Name(), e) {
			return dir + entry.Name(), nil
		}
	}
	return "", err
}

func inspectFile(path, format string) (exportInfo, fs.FileInfo, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0) // a FIFO would block
	if err != nil {
		return exportInfo{}, nil, invalidf("cannot open it: %v", errors.Unwrap(err))
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return exportInfo{}, nil, err
	} else if !info.Mode().IsRegular() {
		return exportInfo{}, nil, invalidf("it is not a regular file")
	}
	e, err := (&input{file: f, size: info.Size()}).inspect(format)
	if err == nil && locked(f, lockWriting, 1) {
		err = fmt.Errorf("%w: another process has locked it for writing", ErrInUse)
	}
	return e, info, err
}

// CheckBacking prepares an overlay of the file at path, which must be an export of the snapshot with
// the given UUID and size. It reads only headers. It fails if the file is known to hold something
// else, if its chain is broken, or if the overlay would replace a file of that chain.
// Backing.Verify checks the content.
func CheckBacking(overlay, path, snapshot string, size int64) (*Backing, error) {
	e, info, err := inspectFile(path, "")
	if e.origin == nil && info != nil && info.Size() == size { // a raw disk may begin like any other format
		e, info, err = inspectFile(path, Raw)
	}
	if err == nil {
		err = e.checkOrigin(snapshot)
	}
	b := &Backing{overlay: overlay, format: e.format, snapshot: snapshot, export: e}
	switch {
	case err != nil:
		return nil, err
	case e.modified:
		return nil, invalidf("it has been modified since its export: start a new chain with a full export")
	case e.size != size:
		return nil, invalidf("it holds a disk of %d bytes, and the snapshot has %d", e.size, size)
	case e.origin == nil:
		b.warnf("%q does not record its snapshot: the new image is valid only if that file is an unchanged export of the earlier one", path)
	}
	if path, err = resolve(path); err != nil {
		return nil, err
	}
	if b.name, err = relativeName(overlay, path); err != nil {
		return nil, err
	}
	return b, b.checkChain(path, e, info)
}

func (b *Backing) warnf(format string, args ...any) {
	b.Warnings = append(b.Warnings, fmt.Sprintf(format, args...))
}

// checkChain checks the files below the one at path, which e and info describe.
func (b *Backing) checkChain(path string, e exportInfo, info fs.FileInfo) error {
	replaced, _ := os.Stat(b.overlay) // usually there is none
	var modified string
	for seen := (fileSet{}); ; {
		if os.SameFile(info, replaced) {
			return invalidf("the new image would replace %q, which it needs as a backing file: choose another name", path)
		} else if !seen.add(info) {
			return errLoop
		}
		b.files = append(b.files, chainFile{path, e.format, info})
		next := e.backing
		if next.name == "" {
			break
		}
		path = nextInChain(path, next.name)
		var err error
		if e, info, err = inspectFile(path, next.format); err == nil {
			err = e.checkOrigin(next.snapshot)
		}
		if err != nil {
			return fmt.Errorf("its backing file %q: %w; put that file back, or start a new chain with a full export", path, err)
		} else if e.modified {
			modified = path
		}
	}
	switch top := b.export; {
	case top.checksum != nil && !top.touched && top.backingFiles == fingerprint(b.files[1:]):
		b.checksum = top.checksum
	case modified == "":
	case top.checksum == nil:
		return invalidf("its backing file %q has been modified since its export: put an intact copy back, or start a new chain with a full export", modified)
	default: // Verify decides
		b.warnf("the backing file %q has been modified since its export, so the chain may be invalid", modified)
	}
	return nil
}

// pathFrom returns the path of a file that the image at path names. As in QEMU, the kernel resolves
// "..". Cleaning the path would ignore symbolic links.
func pathFrom(path, name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	dir, _ := filepath.Split(path)
	return dir + name
}

// nextInChain is pathFrom with the directory resolved. Otherwise names such as "../monday/disk" would
// add up along a chain, until the path is too long.
func nextInChain(path, name string) string {
	dir, file := filepath.Split(pathFrom(path, name))
	if resolved, err := filepath.EvalSymlinks(dir); err == nil && strings.Contains(name, "/") {
		return filepath.Join(resolved, file)
	}
	return dir + file
}

// resolve returns an absolute path without symbolic links, which may lead elsewhere tomorrow.
func resolve(path string) (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(pathFrom(dir+"/", path))
}

// relativeName returns the name by which an overlay finds the file at a resolved path.
func relativeName(overlay, path string) (string, error) {
	dir, err := resolve(pathFrom(overlay, "."))
	if err != nil {
		return "", err
	}
	name, err := filepath.Rel(dir, path)
	if strings.Contains(name, ":") { // QEMU would take the text before it for a protocol
		name = "./" + name
	}
	if len(name) > maxBackingName || !utf8.ValidString(name) {
		err = invalidf("its path from the new image must be UTF-8, and at most %d bytes", maxBackingName)
	}
	return name, err
}
