package tier

import (
	"errors"
	"fmt"

	"github.com/isergate/isergate/cache/internal/work"
)

// ErrNoDisk means that the read cache has no disk, or that its disk has failed.
var ErrNoDisk = errors.New("cache: the read cache's disk is not available")

// SpaceError means that a volume does not fit into the cache. See cache.CacheSpaceError.
type SpaceError struct{ NeededBytes, LimitBytes, PinnedBytes int64 }

// Error implements error.
func (e *SpaceError) Error() string {
	text := fmt.Sprintf("the volume needs %d MiB of read cache, but the limit is %d MiB", (e.NeededBytes+1<<20-1)>>20, e.LimitBytes>>20)
	if e.PinnedBytes == 0 {
		return text + ": enlarge the cache"
	}
	return fmt.Sprintf("%s, of which other volumes have pinned %d MiB: enlarge the cache or unpin a volume", text, e.PinnedBytes>>20)
}

// CheckSpace returns nil if size bytes of the volume could be pinned on this node, and
// otherwise ErrNoDisk or a *SpaceError.
func (t *Tier) CheckSpace(size int64) error { return t.node.CheckSpace(size, t.disk.Pinned()) }

// CheckSpace is Tier.CheckSpace for a volume that has pinned the given number of bytes.
func (n *Node) CheckSpace(size, pinned int64) error {
	disk := n.disk
	if !disk.Up() {
		return ErrNoDisk
	}
	e := &SpaceError{NeededBytes: size, LimitBytes: disk.PinLimit(), PinnedBytes: disk.Usage().Pinned - pinned}
	if e.NeededBytes > e.LimitBytes-e.PinnedBytes {
		return e
	}
	return nil
}

// SetPinned reserves the volume's full size and keeps it prefetched, or stops doing so.
func (t *Tier) SetPinned(pinned bool) error {
	t.node.pinning.Lock()
	defer t.node.pinning.Unlock()
	if t.env.Ctx.Err() != nil {
		return work.ErrClosed
	}
	if pinned == (t.disk.Pinned() > 0) {
		return nil
	}
	if !pinned {
		t.disk.Pin(0)
		t.CancelPrefetch()
		return nil
	}
	size := t.env.Size.Load()
	if err := t.CheckSpace(size); err != nil {
		return err
	}
	t.disk.Pin(size)
	t.startPrefetch(true)
	return nil
}

// CheckResize refuses a new size at which a pinned volume would not fit.
func (t *Tier) CheckResize(size int64) error {
	if t.disk.Pinned() == 0 || !t.node.disk.Up() {
		return nil
	}
	return t.CheckSpace(size)
}
