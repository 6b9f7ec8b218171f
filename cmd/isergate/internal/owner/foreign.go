package owner

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// maxEntries bounds the search in one directory tree, which may hold a bucket of millions of files.
const maxEntries = 20_000

// Foreign returns a file in the tree at dir that belongs to another user and that u cannot use, or
// "". It searches the upper levels first, and leaves out lost+found and hidden names, which belong
// to the file system. Call it within Examine.
func (u User) Foreign(dir string) string {
	left := maxEntries
	for queue := []string{dir}; len(queue) > 0 && left > 0; queue = queue[1:] {
		for _, entry := range readDir(queue[0], left) {
			left--
			if entry.Name() == "lost+found" || strings.HasPrefix(entry.Name(), ".") {
				continue
			}
			path, mode := filepath.Join(queue[0], entry.Name()), uint32(unix.R_OK)
			if entry.IsDir() {
				queue, mode = append(queue, path), unix.R_OK|unix.W_OK|unix.X_OK
			}
			foreign := int(entry.Sys().(*syscall.Stat_t).Uid) != u.UID
			if foreign && errors.Is(unix.Access(path, mode), unix.EACCES) {
				return path
			}
		}
	}
	return ""
}

// readDir returns as many entries as it can read, up to a limit.
func readDir(dir string, limit int) []fs.FileInfo {
	f, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil
	}
	defer f.Close()
	entries, _ := f.Readdir(limit)
	return entries
}
