package cache

import (
	"context"
	"iter"
	"sync"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// The local tier keeps data that is in the bucket on this node as well. It is never the only copy,
// and never decides what a read returns: the home map names the version of each sector, and the
// tier either has exactly that version or misses. See "Local tier" in DESIGN.md.

// tier is the engine's part of the local tier.
type tier struct {
	disk     *readcache.Disk
	builders builders   // for objects that are rebuilt from the journal
	pinning  sync.Mutex // makes checking and reserving pinned space one step
	streams  streamCount

	mu      sync.Mutex // guards stopped
	stopped bool
	running sync.WaitGroup
}

// spawn runs f in the background and reports whether it does. f must end when the engine closes.
func (t *tier) spawn(f func()) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.stopped {
		t.running.Go(f)
	}
	return !t.stopped
}

func (t *tier) stop() {
	t.mu.Lock()
	t.stopped = true
	t.mu.Unlock()
	t.running.Wait()
}

// volumeTier is a volume's part of the local tier.
type volumeTier struct {
	disk         *readcache.DiskVolume
	lineage      lineage
	admitting    chan struct{} // a lock; see admit
	hits, misses atomic.Int64  // bytes
	prefetch     prefetcher

	cachedSteps atomic.Int32 // see cachedStepsToRest
	aheadMu     sync.Mutex
	ahead       readcache.Readahead // guarded by aheadMu
}

// CacheStatus describes a volume's use of this node's read cache.
type CacheStatus struct {
	// HitBytes and MissBytes count the reads of destaged data since the volume was opened. A miss
	// waited for the bucket. Dirty and unmapped blocks count as neither.
	HitBytes, MissBytes int64
	ResidentBytes       int64 // on the cache's disk, including what a clone shares
	Pinned              bool
	Prefetch            PrefetchStatus
}

// CacheStatus returns a snapshot. It does no I/O.
func (v *Volume) CacheStatus() CacheStatus {
	t := &v.tier
	resident := t.disk.ResidentBytes()
	if shared := v.sharedDisk(); shared != t.disk {
		resident = min(resident+shared.ResidentBytes(), v.size.Load())
	}
	return CacheStatus{
		HitBytes: t.hits.Load(), MissBytes: t.misses.Load(), ResidentBytes: resident,
		Pinned: t.disk.Pinned() > 0, Prefetch: t.prefetch.snapshot(),
	}
}

// CacheUsage describes the read cache's disk space.
func (e *Engine) CacheUsage() readcache.DiskUsage { return e.tier.disk.Usage() }

// dropCached frees the cache space of a volume that is closed for good.
func (e *Engine) dropCached(ctx context.Context, id uuid.UUID) {
	e.reads.DropVolume(id)
	e.tier.disk.Wait(ctx)
	e.tier.pinning.Lock()
	defer e.tier.pinning.Unlock()
	e.tier.disk.Volume(id).Pin(0)
	e.tier.disk.Volume(id).Drop()
}

// frameSectors is the unit in which objects are fetched and verified.
const frameSectors = volumelog.FramePayload / sectorBytes

// firstPart returns the longest start of an extent of the home map that lies in one line of the
// volume and comes from one frame of its object. Parts are the unit of work in the local tier.
func firstPart(x extent.Extent) extent.Extent {
	x.Sectors = min(x.Sectors, readcache.LineSectors-x.Start%readcache.LineSectors)
	if x.Kind == extent.Data {
		x.Sectors = min(x.Sectors, uint64(frameSectors-x.Loc.Sector%frameSectors))
	}
	return x
}

// partsOf splits extents into parts.
func partsOf(list ...extent.Extent) iter.Seq[extent.Extent] {
	return func(yield func(extent.Extent) bool) {
		for _, x := range list {
			for x.Sectors > 0 {
				part := firstPart(x)
				if !yield(part) {
					return
				}
				x = x.Part(part.End(), x.Sectors-part.Sectors)
			}
		}
	}
}

// frameOf returns the location of the frame that a part comes from.
func frameOf(x *extent.Extent) volumelog.Location {
	return volumelog.Location{
		Epoch: uint64(x.Loc.Epoch), Seq: x.Loc.Ref, HeaderBlocks: x.Loc.Header,
		Sector: x.Loc.Sector - x.Loc.Sector%frameSectors,
	}
}

// payloadIn returns a part's payload in its frame, or nil if the frame is too short.
func payloadIn(frame []byte, x *extent.Extent) []byte {
	from := int(x.Loc.Sector%frameSectors) * sectorBytes
	if to := from + payloadOf(x); to <= len(frame) {
		return frame[from:to]
	}
	return nil
}

// copyPart fills into, which may be nil, with a part. It reports whether the frame has the part.
func copyPart(into, frame []byte, x *extent.Extent) bool {
	payload := payloadIn(frame, x)
	if payload != nil {
		repeat([][]byte{into}, payload, x.Phase())
	}
	return payload != nil
}

// lookupClean returns the extents of the home map in a range that no dirty write covers.
func (v *Volume) lookupClean(start, sectors uint64) (list []extent.Extent, err error) {
	v.mu.RLock()
	dirty := v.dirty.Lookup(start, sectors, nil)
	v.mu.RUnlock()
	for _, x := range append(dirty, extent.Extent{Start: start + sectors}) {
		if list, err = v.home.Lookup(start, x.Start-start, list); err != nil {
			return nil, err
		}
		start = x.End()
	}
	return list, nil
}

// noWait is a context that has ended, for work that is skipped if it would have to wait.
var noWait = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()
