package vfs

import "golang.org/x/sys/unix"

type prefetcher interface{ Prefetch(off, n int64) bool }

var _ prefetcher = (*osFile)(nil)

// Prefetch starts to read n bytes at off into the page cache, and reports whether it could. It does
// nothing for a file that has no Prefetch method.
func Prefetch(f File, off, n int64) bool {
	p, ok := f.(prefetcher)
	return ok && p.Prefetch(off, n)
}

func (f *osFile) Prefetch(off, n int64) bool {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return !f.closed && unix.Fadvise(f.fd, off, n, unix.FADV_WILLNEED) == nil
}

// DropCached removes the clean pages of a file from the page cache, if it has one.
func DropCached(f File) {
	if o, ok := f.(*osFile); ok {
		o.mu.RLock()
		defer o.mu.RUnlock()
		if !o.closed {
			_ = unix.Fadvise(o.fd, 0, 0, unix.FADV_DONTNEED) // only an optimization
		}
	}
}
