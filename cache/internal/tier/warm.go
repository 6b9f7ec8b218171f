package tier

import (
	"context"
	"slices"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/readcache"
)

// A replica caches what is written from its own journal. What is only read on the owner, it learns
// from the owner's HotLines and fetches with Warm.

// warmBytes is the most that one call of Warm fetches.
const warmBytes = 256 << 20

// HotBytes returns the space of the volume's hot and warm data, including what a clone shares.
func (t *Tier) HotBytes() int64 {
	n := t.disk.HotBytes() + t.node.pool.HotBytes(t.env.ID)
	if shared := t.sharedDisk(); shared != t.disk {
		n += shared.HotBytes()
	}
	return n
}

// SetOwned ranks the volume's cached data: that of a replica is evicted before any hot data of owned
// volumes. Inherited data keeps its rank, because an owned clone may share it.
func (t *Tier) SetOwned(owned bool) {
	switch wasOwned := !t.demoted.Swap(!owned); {
	case owned && !wasOwned:
		t.disk.Promote()
	case !owned && wasOwned:
		t.disk.Demote()
	}
}

// ExpireWarm gives up the warm lines that Warm has not named since the last call, if room for warming
// is short. It reports whether there were any.
func (t *Tier) ExpireWarm() bool {
	before := t.disk.HotBytes()
	if before == 0 || t.node.warmRoom() >= warmBytes {
		return false
	}
	t.disk.Sweep()
	return t.disk.HotBytes() < before
}

// The hot lines in the pool follow those on the disk, whose cursors are all below poolCursor.
const (
	poolCursor   = 3 << 30
	hotPageLines = 1 << 16
)

// HotLines returns a page of the lines that are hot on the owner, and the cursor for the next page.
func (t *Tier) HotLines(cursor uint32) (lines []uint32, next uint32) {
	if t.env.Serving() != nil {
		return nil, 0
	}
	if cursor < poolCursor {
		lines, next = t.disk.HotLines(cursor)
		if shared := t.sharedDisk(); shared != t.disk {
			inherited, more := shared.HotLines(cursor)
			lines, next = append(lines, inherited...), max(next, more)
		}
	}
	if next == 0 {
		lines, next = fillHotPage(lines, t.node.pool.HotLines(t.env.ID), cursor)
	}
	slices.Sort(lines)
	return slices.Compact(lines), next
}

// fillHotPage appends as many of the pool's hot lines as fit, and returns the cursor of the rest.
func fillHotPage(page, inPool []uint32, cursor uint32) (lines []uint32, next uint32) {
	slices.Sort(inPool)
	from := min(int(max(cursor, poolCursor)-poolCursor), len(inPool))
	to := min(from+max(hotPageLines-len(page), 0), len(inPool))
	if to < len(inPool) {
		next = poolCursor + uint32(to)
	}
	return append(page, inPool[from:to]...), next
}

// Warm keeps lines cached on a replica, and fetches some of the missing ones into space that no hot
// or warm line uses. It reports whether another call could fetch more.
func (t *Tier) Warm(ctx context.Context, lines []uint32) (more bool, err error) {
	if !t.env.In(work.Standby) || !t.node.disk.Up() {
		return false, nil
	}
	if t.SetOwned(false); len(lines) == 0 {
		return false, nil
	}
	for _, line := range lines {
		start := uint64(line) * readcache.LineSectors
		t.disk.KeepWarm(start, readcache.LineSectors)
		if shared := t.sharedDisk(); shared != t.disk {
			shared.KeepWarm(start, readcache.LineSectors)
		}
	}
	budget, room := warmBytes/lineBytes, t.node.warmRoom()/lineBytes
	var missing, local []extent.Extent
	for _, line := range lines {
		start := uint64(line) * readcache.LineSectors
		if budget == 0 || start*work.SectorBytes >= uint64(t.env.Size.Load()) || t.disk.Contains(start, readcache.LineSectors) {
			continue
		}
		needsSlot := !t.disk.HasLine(start)
		if needsSlot && room == 0 {
			continue
		}
		list, err := t.LookupClean(start, readcache.LineSectors)
		if err != nil {
			return false, err
		}
		before := len(local)
		local = t.node.pool.Lookup(t.env.ID, start, readcache.LineSectors, local)
		if parts := t.uncached(list); len(parts) > 0 || len(local) > before {
			missing = append(missing, parts...)
			if budget--; needsSlot {
				room--
			}
		}
	}
	t.move(ctx, local, readcache.Warmed)
	err = t.load(ctx, missing, warming).wait(ctx)
	t.Settle(ctx) // the next call must see how much room is left
	return err == nil && budget == 0, err
}
