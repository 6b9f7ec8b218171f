// Package tier keeps data that is in the bucket on this node as well, and fetches what it lacks. It
// is never the only copy, and never decides what a read returns: the home map names the version of
// each sector, and the tier either has exactly that version or misses. See DESIGN.md.
package tier

import (
	"cmp"
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/internal/workingset"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Host is the rest of a volume. Only Dirty is called with a lock held, that of admission or of Keep.
type Host interface {
	// Dirty appends the extents of the dirty map in a range to out.
	Dirty(start, sectors uint64, out []extent.Extent) []extent.Extent
	// Pending returns the dirty data, and whether its uploads fail or are slow.
	Pending() (dirtyBytes int64, lagging bool)
	// WithCompleteMap calls lookup while the home map is neither reloading nor behind a rollback.
	WithCompleteMap(t *work.Timeout, lookup func() error) error
	// Relative returns the tier of another volume that is open on the same bucket, or nil.
	Relative(id uuid.UUID) *Tier
	// Missing returns the error for a read that found the object of x missing or corrupt.
	Missing(ctx context.Context, x *extent.Extent, cause error) error
	// FreeDownloads reports whether the bucket's store charges nothing for egress.
	FreeDownloads() bool
}

// Tier is one volume's part of the read cache. Safe for concurrent use.
type Tier struct {
	env     *work.Env
	host    Host
	home    *home.Home
	node    *Node
	fetcher *Fetcher

	disk      *readcache.DiskVolume
	lineage   lineage
	doubts    doubts
	images    atomic.Pointer[[]sharedImage] // one for each ancestor; nil unless it is a clone
	private   uuid.UUID                     // see Isolate
	admitting chan struct{}                 // a lock; see admit
	prefetch  prefetcher
	fills     fills
	keeper    keeper
	held      heldVolume
	demoted   atomic.Bool // see SetOwned

	hits, misses, readFetches atomic.Int64 // bytes
	reader                    atomic.Value // the meter.Job of the last miss, for which read-ahead also counts

	cachedSteps atomic.Int32 // see cachedStepsToRest
	cachedReads atomic.Int64 // see cachedReadsToRest
	awaited     atomic.Int64 // bytes of the reads that wait for the bucket
	waiting     atomic.Int32 // the number of those reads
	egress      atomic.Pointer[egress]
	set         workingSet

	hostMu     sync.Mutex // guards what the tier learns from hosts' reads
	ahead      readcache.Readahead
	credit     credit
	recorder   workingset.Recorder
	memoryHits memoryHits
}

// New returns the tier of a volume. The fetcher is that of the volume's bucket.
func New(env *work.Env, host Host, h *home.Home, node *Node, fetcher *Fetcher) *Tier {
	return &Tier{
		env: env, host: host, home: h, node: node, fetcher: fetcher, disk: node.disk.Volume(env.ID), admitting: make(chan struct{}, 1),
		set: workingSet{reading: make(work.Turnstile, 1)},
	}
}

// Isolate makes a new tier share no cached data and no fetches. The caller calls Drop at its end.
func (t *Tier) Isolate() { t.private = uuid.New() }

// Isolated reports whether Isolate was called.
func (t *Tier) Isolated() bool { return t.private != uuid.Nil }

// Resume takes over the versions and the ancestors of a saved home map.
func (t *Tier) Resume(saved home.Meta) {
	t.lineage.load(saved)
	t.SetAncestors(saved.Snapshots)
}

// Lineage returns what Resume needs to find cached data again.
func (t *Tier) Lineage() []home.EpochWriter { return t.lineage.save() }

// Reset forgets the cached data before the home map is rebuilt, from checkpoint m if there is one.
func (t *Tier) Reset(m *volumelog.Manifest) {
	t.lineage.load(home.Meta{})
	t.doubts.take(math.MaxUint64)
	if m != nil {
		t.lineage.learn(m.Position.Epoch, m.Writer, 0)
	}
	t.Drop()
	t.Rewarm()
	t.Refill()
}

// RolledBack takes the place of Reset if m is a rollback to a snapshot of the volume's own history. The
// cached data stays: the snapshot's map names the same versions for the same writes.
func (t *Tier) RolledBack(m *volumelog.Manifest) {
	t.lineage.learn(m.Position.Epoch, m.Writer, m.LSN)
	t.node.pool.Save()
	t.Rewarm()
	t.Refill()
}

// OutdateForRollback frees the cached data that a rollback to a snapshot replaces. Versions already keep
// reads from returning it, but read-ahead and warming would take it for current. Reads wait meanwhile, so
// it gives up after limit. The caller calls release once the snapshot's map is loaded.
func (t *Tier) OutdateForRollback(snapshot *volumelog.Manifest, limit time.Duration) (release func()) {
	if !t.node.pool.Loading() && t.Status().ResidentBytes == 0 {
		return func() {}
	}
	ctx, cancel := context.WithTimeout(t.env.Ctx, limit)
	defer cancel()
	return t.outdateTo(ctx, snapshot)
}

// outdateTo frees the cached data in the ranges in which the map differs from m, a map of its history.
func (t *Tier) outdateTo(ctx context.Context, m *volumelog.Manifest) (release func()) {
	release, err := t.home.DiffTo(ctx, m, func(c volumelog.Change) error {
		t.outdate(ctx, c.Offset/work.SectorBytes, c.Length/work.SectorBytes)
		return nil
	})
	if err != nil && t.env.Ctx.Err() == nil {
		t.env.Log.Info("outdated data in the read cache keeps its space until it is read or evicted", "err", err)
	}
	t.Settle(ctx)
	return release
}

// outdate frees the volume's own cached data in a range, whatever its version, unless it is in doubt.
func (t *Tier) outdate(ctx context.Context, start, sectors uint64) {
	if sectors == 0 {
		return
	}
	for _, x := range t.doubts.outside(extent.Extent{Start: start, Sectors: sectors, LSN: math.MaxUint64}) {
		t.node.pool.Remove(t.env.ID, x)
		from := x.Start &^ (blockSectors - 1) // the index lists whole blocks
		to := (x.End() + blockSectors - 1) &^ (blockSectors - 1)
		t.disk.Discard(ctx, from, to-from)
	}
}

// Drop frees the data that the volume shares with no other.
func (t *Tier) Drop() {
	t.node.pool.Drop(t.env.ID)
	t.AwaitFills(t.env.Ctx)
	t.disk.Drop()
	t.node.Memory.DropVolume(cmp.Or(t.private, t.env.ID))
}

// Grow extends the reservation of a pinned volume.
func (t *Tier) Grow(size int64) { t.disk.Grow(size) }

// Status describes a volume's use of the cache. See cache.CacheStatus.
type Status struct {
	HitBytes, MissBytes, ResidentBytes int64
	Pinned                             bool
	Prefetch                           PrefetchStatus
	ReadFetchedBytes                   int64
}

// Status does no I/O.
func (t *Tier) Status() Status {
	resident := t.disk.ResidentBytes() + t.node.pool.Bytes(t.env.ID)
	if shared := t.sharedDisk(); shared != t.disk {
		resident += shared.ResidentBytes()
	}
	return Status{
		HitBytes: t.hits.Load(), MissBytes: t.misses.Load(), ResidentBytes: min(resident, t.env.Size.Load()),
		Pinned: t.disk.Pinned() > 0, Prefetch: t.prefetch.snapshot(), ReadFetchedBytes: t.readFetches.Load(),
	}
}

// LookupClean returns the extents of the home map in a range that no dirty write covers.
func (t *Tier) LookupClean(start, sectors uint64) ([]extent.Extent, error) {
	return t.lookupClean(start, sectors, t.home.Lookup)
}

func (t *Tier) lookupClean(start, sectors uint64, lookup func(uint64, uint64, []extent.Extent) ([]extent.Extent, error)) (list []extent.Extent, err error) {
	for _, x := range append(t.host.Dirty(start, sectors, nil), extent.Extent{Start: start + sectors}) {
		if list, err = lookup(start, x.Start-start, list); err != nil {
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
