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

// Lines that one call of Warm fetches at most. A replica whose cache is full of hot data replaces it
// slowly: its cache may be too small for the hot sets of all owners.
const (
	warmLines     = 256 << 20 / lineBytes
	warmLinesFull = 4 << 20 / lineBytes
)

// HotLines returns a page of the lines that are hot on the owner, and the cursor for the next page.
func (t *Tier) HotLines(cursor uint32) (lines []uint32, next uint32) {
	if t.env.Serving() != nil {
		return nil, 0
	}
	lines, next = t.disk.HotLines(cursor)
	if shared := t.sharedDisk(); shared != t.disk {
		inherited, more := shared.HotLines(cursor)
		lines, next = append(lines, inherited...), max(next, more)
	}
	slices.Sort(lines)
	return slices.Compact(lines), next
}

// Warm makes lines hot on a replica, fetches some of the missing ones, and reports if more remain.
func (t *Tier) Warm(ctx context.Context, lines []uint32) (more bool, err error) {
	if !t.env.In(work.Standby) || !t.node.disk.Up() {
		return false, nil
	}
	budget, full := warmLines, t.node.disk.Usage().Hot >= t.node.disk.PinLimit()
	if full {
		budget = warmLinesFull
	}
	var missing, local []extent.Extent
	for _, line := range lines {
		start := uint64(line) * readcache.LineSectors
		if start*work.SectorBytes >= uint64(t.env.Size.Load()) {
			continue
		}
		t.disk.Protect(start, readcache.LineSectors)
		if shared := t.sharedDisk(); shared != t.disk {
			shared.Protect(start, readcache.LineSectors)
		}
		if budget == 0 || t.disk.Contains(start, readcache.LineSectors) {
			continue
		}
		list, err := t.LookupClean(start, readcache.LineSectors)
		if err != nil {
			return false, err
		}
		before := len(local)
		local = t.node.recent.Lookup(t.env.ID, start, readcache.LineSectors, local)
		if parts := t.uncached(list); len(parts) > 0 || len(local) > before {
			missing = append(missing, parts...)
			budget--
		}
	}
	t.move(ctx, local, readcache.Prefetched)
	err = t.load(ctx, missing, bulk).wait(ctx)
	return err == nil && budget == 0 && !full, err
}
