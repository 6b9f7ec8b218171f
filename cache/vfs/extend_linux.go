package vfs

import (
	"io/fs"

	"golang.org/x/sys/unix"
)

// Extend grows f to size bytes, and reserves disk space for the new part where the file system
// supports that. It counts as a write of f.
func Extend(f File, size int64) error {
	old, err := f.Size()
	if err != nil || old >= size {
		return err
	}
	o, ok := f.(*osFile)
	if !ok {
		return f.Truncate(size)
	}
	o.mu.RLock()
	defer o.mu.RUnlock()
	if o.closed {
		return o.fault("fallocate", fs.ErrClosed)
	}
	for {
		switch err := unix.Fallocate(o.fd, 0, old, size-old); err {
		case nil:
			return nil
		case unix.EINTR:
		case unix.EOPNOTSUPP:
			return f.Truncate(size)
		default:
			return o.fault("fallocate", err)
		}
	}
}
