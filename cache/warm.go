package cache

import (
	"context"
	"slices"

	"github.com/isergate/isergate/cache/extent"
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

// HotLines returns the numbers of up to 65536 of the volume's 64 KiB lines that are hot in this
// node's read cache, and the cursor for the next call. A round through the cache begins and ends
// with cursor 0. A node that does not serve the volume returns none.
func (v *Volume) HotLines(cursor uint32) (lines []uint32, next uint32) {
	if v.serving() != nil {
		return nil, 0
	}
	lines, next = v.tier.disk.HotLines(cursor)
	if shared := v.sharedDisk(); shared != v.tier.disk {
		inherited, more := shared.HotLines(cursor)
		lines, next = append(lines, inherited...), max(next, more)
	}
	slices.Sort(lines)
	return slices.Compact(lines), next
}

// Warm makes the owner's hot lines hot in a replica's read cache, and fetches a limited number of
// those that are missing. It reports whether another call with the same lines should fetch more.
func (v *Volume) Warm(ctx context.Context, lines []uint32) (more bool, err error) {
	if o := v.down.Load(); o == nil || o.state != StateStandby || !v.e.tier.disk.Up() {
		return false, nil
	}
	budget, full := warmLines, v.e.tier.disk.Usage().Hot >= v.e.tier.disk.PinLimit()
	if full {
		budget = warmLinesFull
	}
	var missing []extent.Extent
	for _, line := range lines {
		start := uint64(line) * readcache.LineSectors
		if start*sectorBytes >= uint64(v.size.Load()) {
			continue
		}
		v.tier.disk.Protect(start, readcache.LineSectors)
		if shared := v.sharedDisk(); shared != v.tier.disk {
			shared.Protect(start, readcache.LineSectors)
		}
		if budget == 0 || v.tier.disk.Contains(start, readcache.LineSectors) {
			continue
		}
		list, err := v.lookupClean(start, readcache.LineSectors)
		if err != nil {
			return false, err
		}
		if parts := v.uncached(list); len(parts) > 0 {
			missing = append(missing, parts...)
			budget--
		}
	}
	err = v.load(ctx, missing, bulk).wait(ctx)
	return err == nil && budget == 0 && !full, err
}
