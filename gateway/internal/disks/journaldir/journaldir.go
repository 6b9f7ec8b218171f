// Package journaldir finds a node's journal by the marker files that package disks writes.
package journaldir

import (
	"cmp"
	"errors"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/isergate/isergate/cache/vfs"
)

// The entries of a journal directory. In the data directory, Journal is the journal or a marker.
const (
	Journal = "journal"
	Owner   = "owner"
)

const maxMarker = 8 << 10

// ReadMarker returns the node in a marker file, and the directory if it names one.
func ReadMarker(fsys vfs.FS, name string) (node, dir string, err error) {
	text, err := vfs.ReadFile(fsys, name, maxMarker)
	node, dir, _ = strings.Cut(strings.TrimSuffix(string(text), "\n"), "\n")
	return node, dir, err
}

// Unmoved returns the previous value of cache.journal_dir if the node's journal is still there.
// If wanted has a journal too, a move may have been interrupted, and ok is false.
func Unmoved(fsys vfs.FS, dataDir, wanted string) (previous string, ok bool) {
	local := filepath.Join(dataDir, Journal)
	info, err := fsys.Stat(local)
	if err != nil {
		return "", false
	}
	if !info.Dir {
		node, recorded, err := ReadMarker(fsys, local)
		if err != nil || recorded == "" {
			return "", false
		}
		if owner, _, err := ReadMarker(fsys, filepath.Join(recorded, Owner)); err != nil || owner != node {
			return "", false
		}
		previous = recorded
	}
	if wanted != "" {
		if _, err := fsys.Stat(filepath.Join(wanted, Journal)); !errors.Is(err, fs.ErrNotExist) {
			return "", false
		}
	}
	_, err = fsys.Stat(filepath.Join(cmp.Or(previous, dataDir), Journal, "000000"))
	return previous, err == nil && previous != wanted
}
