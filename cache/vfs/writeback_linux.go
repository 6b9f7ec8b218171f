package vfs

import (
	"io/fs"

	"golang.org/x/sys/unix"
)

type backWriter interface{ WriteBack(off, n int64) error }

var _ backWriter = (*osFile)(nil)

// WriteBack sends the modified pages among n bytes at off to the device, and waits for them. It
// makes nothing durable. It may be called concurrently with writes, and does nothing for a file that
// has no WriteBack method.
func WriteBack(f File, off, n int64) error {
	if w, ok := f.(backWriter); ok {
		return w.WriteBack(off, n)
	}
	return nil
}

func (f *osFile) WriteBack(off, n int64) error {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if f.closed {
		return f.fault("sync_file_range", fs.ErrClosed)
	}
	for {
		switch err := unix.SyncFileRange(f.fd, off, n, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT); err {
		case nil, unix.ENOSYS, unix.EOPNOTSUPP, unix.EPERM: // some sandboxes lack or forbid the call
			return nil
		case unix.EINTR:
		default:
			return f.fault("sync_file_range", err)
		}
	}
}
