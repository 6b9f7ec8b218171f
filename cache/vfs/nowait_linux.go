package vfs

import (
	"context"
	"errors"
	"runtime"

	"golang.org/x/sys/unix"
)

// ErrWouldBlock is returned by TryReadAt for data that is not in the page cache.
var ErrWouldBlock = errors.New("vfs: the read would wait for the disk")

// TryReadAt fills p from the page cache. If it cannot, it returns ErrWouldBlock, and the kernel
// starts to load the data for a later ReadAt. That ReadAt may also find the end of the file. On a
// file system without non-blocking reads, TryReadAt is ReadAt.
func TryReadAt(f File, p []byte, off int64) error {
	if o, ok := f.(*osFile); ok && !o.blockingOnly.Load() {
		switch n, err := o.readNoWait(p, off); {
		case n == len(p):
			return nil
		case err == nil || err == unix.EAGAIN:
			return ErrWouldBlock
		case errors.Is(err, errors.ErrUnsupported):
			o.blockingOnly.Store(true)
		}
	}
	_, err := f.ReadAt(p, off)
	return err
}

// WillWait tells the owner of ctx that the caller is about to wait for a device, by asking for Done as
// every other wait does. A connection that runs a command inline then receives on another goroutine.
func WillWait(ctx context.Context) { _ = ctx.Done() }

// ReadAnnounced fills p, and calls WillWait first unless the page cache has the data.
func ReadAnnounced(ctx context.Context, f File, p []byte, off int64) error {
	err := TryReadAt(f, p, off)
	if errors.Is(err, ErrWouldBlock) {
		WillWait(ctx)
		runtime.Gosched() // a blocked read keeps its processor, so let other commands start theirs
		_, err = f.ReadAt(p, off)
	}
	return err
}

func (f *osFile) readNoWait(p []byte, off int64) (int, error) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if f.closed || off < 0 { // -1 would mean the file position
		return -1, unix.EINVAL
	}
	return unix.Preadv2(f.fd, [][]byte{p}, off, unix.RWF_NOWAIT)
}
