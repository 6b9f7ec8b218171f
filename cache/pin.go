package cache

import (
	"errors"
	"fmt"
)

// ErrNoCacheDisk means that the read cache has no disk, or that its disk has failed.
var ErrNoCacheDisk = errors.New("cache: the read cache's disk is not available")

// CacheSpaceError means that a volume does not fit into the read cache.
type CacheSpaceError struct {
	NeededBytes int64
	LimitBytes  int64 // nine tenths of the size that the cache can reach
	PinnedBytes int64 // reserved by other volumes
}

// Error implements error.
func (e *CacheSpaceError) Error() string {
	text := fmt.Sprintf("the volume needs %d MiB of read cache, but the limit is %d MiB", (e.NeededBytes+1<<20-1)>>20, e.LimitBytes>>20)
	if e.PinnedBytes == 0 {
		return text + ": enlarge the cache"
	}
	return fmt.Sprintf("%s, of which other volumes have pinned %d MiB: enlarge the cache or unpin a volume", text, e.PinnedBytes>>20)
}

// CheckCacheSpace returns nil if size bytes of the volume could be pinned on this node, and
// otherwise ErrNoCacheDisk or a *CacheSpaceError.
func (v *Volume) CheckCacheSpace(size int64) error {
	disk := v.e.tier.disk
	if !disk.Up() {
		return ErrNoCacheDisk
	}
	e := &CacheSpaceError{NeededBytes: size, LimitBytes: disk.PinLimit(), PinnedBytes: disk.Usage().Pinned - v.tier.disk.Pinned()}
	if e.NeededBytes > e.LimitBytes-e.PinnedBytes {
		return e
	}
	return nil
}

// SetPinned keeps the whole volume in this node's read cache, or stops doing so. Pinning reserves
// the volume's full size, or fails as CheckCacheSpace does. It starts a prefetch, and repeats it
// whenever data turns out to be missing. The setting is not stored: the caller applies it each time
// it opens the volume, on replicas too. Repeating a call has no effect.
func (v *Volume) SetPinned(pinned bool) error {
	v.e.tier.pinning.Lock()
	defer v.e.tier.pinning.Unlock()
	if v.ctx.Err() != nil {
		return ErrClosed
	}
	if pinned == (v.tier.disk.Pinned() > 0) {
		return nil
	}
	if !pinned {
		v.tier.disk.Pin(0)
		v.CancelPrefetch()
		return nil
	}
	size := v.size.Load()
	if err := v.CheckCacheSpace(size); err != nil {
		return err
	}
	v.tier.disk.Pin(size)
	v.startPrefetch(true)
	return nil
}

// checkPinnedResize refuses a new size at which a pinned volume would not fit.
func (v *Volume) checkPinnedResize(size int64) error {
	if v.tier.disk.Pinned() == 0 || !v.e.tier.disk.Up() {
		return nil
	}
	if err := v.CheckCacheSpace(size); err != nil {
		return fmt.Errorf("cannot grow a pinned volume: %w", err)
	}
	return nil
}
