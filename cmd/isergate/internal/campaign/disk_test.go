package campaign

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// diskSize is only a limit: a tmpfs uses memory for what it holds.
const diskSize = 4 << 30

// onNewDisk returns an unused path that has a file system to itself, if the tests can mount one.
func (q *sequence) onNewDisk(kind string) string {
	root := q.newPath("disk")
	q.must(os.Mkdir(root, 0o700))
	if cannotMount == nil {
		q.must(syscall.Mount("tmpfs", root, "tmpfs", 0, fmt.Sprintf("size=%d,mode=700", int64(diskSize))))
		q.Cleanup(func() { _ = syscall.Unmount(root, syscall.MNT_DETACH) })
	}
	return filepath.Join(root, kind)
}

// leaveFree resizes the file system of a path from onNewDisk, so that it has this many bytes free.
// That has the effect of a filler file, without the memory.
func (q *sequence) leaveFree(path string, free int64) {
	root := filepath.Dir(path)
	q.eventually(func() error { // it fails if the files grow meanwhile
		var st syscall.Statfs_t
		q.must(syscall.Statfs(root, &st))
		used := int64(st.Blocks-st.Bfree) * int64(st.Bsize)
		return syscall.Mount("", root, "", syscall.MS_REMOUNT, fmt.Sprint("size=", used+free))
	})
}
