package vfs

import "golang.org/x/sys/unix"

// Unlinked reports whether an open file is known to have lost its last name.
func Unlinked(f File) bool {
	switch f := f.(type) {
	case *osFile:
		f.mu.RLock()
		defer f.mu.RUnlock()
		var stat unix.Stat_t
		return !f.closed && unix.Fstat(f.fd, &stat) == nil && stat.Nlink == 0
	case *memFile:
		f.m.mu.Lock()
		defer f.m.mu.Unlock()
		return !f.closed && f.n.removed
	case *faultyFile:
		return Unlinked(f.File)
	}
	return false
}
