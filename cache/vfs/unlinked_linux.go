package vfs

import "golang.org/x/sys/unix"

// Unlinked reports whether an open file of the operating system is known to have lost its last name.
func Unlinked(f File) bool {
	o, ok := f.(*osFile)
	if !ok {
		return false
	}
	o.mu.RLock()
	defer o.mu.RUnlock()
	var stat unix.Stat_t
	return !o.closed && unix.Fstat(o.fd, &stat) == nil && stat.Nlink == 0
}
