package objectstore

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// Backup and copy tools drop empty directories and replace files with symbolic links.

// restoreObjectsDir recreates the objects directory in a copy of an empty bucket. If the temporary
// directory survived, the tool keeps empty directories: the objects were lost, which stays an error.
func (d *Dir) restoreObjectsDir() error {
	for _, name := range []string{dirObjects, dirTemp} {
		if _, err := os.Lstat(d.path(name)); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return os.MkdirAll(d.path(dirObjects), 0o700)
}

// restoreTempDir recreates the temporary directory unless the whole bucket is gone. Only writers
// call it, so a read-only copy opens without one.
func (d *Dir) restoreTempDir() error {
	if err := d.rootMissing(); err != nil {
		return err
	}
	if err := os.Mkdir(d.path(dirTemp), 0o700); !errors.Is(err, fs.ErrExist) {
		return err
	}
	_, err := os.Stat(d.path(dirTemp)) // fails for a dangling link
	return err
}

// isDir reports whether an entry of parent is a directory or a link to one.
func isDir(parent string, entry fs.DirEntry) bool {
	if entry.Type()&fs.ModeSymlink == 0 {
		return entry.IsDir()
	}
	target, err := os.Stat(filepath.Join(parent, entry.Name()))
	return err == nil && target.IsDir()
}
