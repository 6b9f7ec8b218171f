package cache

import "context"

// StoresWorkingSet reports whether the engine is at format level 7 or above.
func (v *Volume) StoresWorkingSet() bool { return v.tier.StoresSets() }

// WorkingSetRevision identifies the list of the volume's working set that its owner keeps in the bucket
// from format level 7. It is 0 if there is none, or this node does not serve the volume. It does no I/O.
func (v *Volume) WorkingSetRevision() uint64 { return v.tier.SetRevision() }

// SaveWorkingSet stores the list now if it has changed, instead of waiting for the owner to do so.
func (v *Volume) SaveWorkingSet(ctx context.Context) error { return v.tier.SaveSet(ctx) }

// WarmWorkingSet keeps the working set in the read cache of a replica, given the owner's
// WorkingSetRevision. It evicts no hot data, and reports whether another call should fetch more. Call it
// regularly: it does no I/O while nothing changes. A missing or corrupt list is no error.
func (v *Volume) WarmWorkingSet(ctx context.Context, revision uint64) (more bool, err error) {
	return v.tier.WarmSet(ctx, revision)
}

// HotLines returns the numbers of up to 65536 of the volume's 64 KiB lines that are hot in this
// node's read cache, and the cursor for the next call. A round through the cache begins and ends
// with cursor 0. A node that does not serve the volume returns none.
func (v *Volume) HotLines(cursor uint32) (lines []uint32, next uint32) {
	return v.tier.HotLines(cursor)
}

// HotBytes returns the size of the volume's working set in this node's read cache.
func (v *Volume) HotBytes() int64 { return v.tier.HotBytes() }

// SetCacheOwned says whether this node owns the volume. The cached data of a replica is evicted
// before the hot data of owned volumes, unless it is pinned. A change scans the cache's index.
func (v *Volume) SetCacheOwned(owned bool) { v.tier.SetOwned(owned) }

// ExpireWarm ends a round of Warm calls, or the calls of WarmWorkingSet. If the cache is short of room,
// it gives up the lines that the round has not named.
func (v *Volume) ExpireWarm() {
	v.tier.ForgetSet()
	v.tier.ExpireWarm()
}

// Warm keeps the owner's hot lines in a replica's read cache, and fetches a limited number of those
// that are missing. It evicts no hot data. It reports whether another call with the same lines
// should fetch more. From format level 7, WarmWorkingSet takes its place.
func (v *Volume) Warm(ctx context.Context, lines []uint32) (more bool, err error) {
	return v.tier.Warm(ctx, lines)
}
