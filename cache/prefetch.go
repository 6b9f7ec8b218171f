package cache

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/objectstore/backoff"
)

// PrefetchStatus describes the running prefetch of a volume, or the last one. It is zero if there
// has been none since the volume was opened.
type PrefetchStatus struct {
	Running      bool
	TotalBytes   int64     // destaged data of the volume; 0 while it is being counted
	DoneBytes    int64     // verified in the cache, or fetched
	FetchedBytes int64     // the part of DoneBytes that was not on the cache's disk
	Finished     time.Time // zero while it runs
	Error        string    // why it did not complete
}

// prefetcher runs the prefetches of one volume, one at a time.
type prefetcher struct {
	mu     sync.Mutex // guards all fields
	status PrefetchStatus
	again  bool               // data went missing since the current pass began
	cancel context.CancelFunc // of the worker; nil if there is none
}

const (
	prefetchStep = 64 << 20 / sectorBytes // sectors that are looked up and requested together
	lineBytes    = readcache.LineSectors * sectorBytes
	refillPause  = 5 * time.Second // at least, before a pinned volume is checked again
)

func (p *prefetcher) snapshot() PrefetchStatus {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.status
}

// update calls f with the lock held, unless the worker that has ctx was cancelled.
func (p *prefetcher) update(ctx context.Context, f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if ctx.Err() == nil {
		f()
	}
}

func (p *prefetcher) stopLocked() {
	if p.cancel != nil {
		p.cancel()
		p.cancel = nil
	}
}

// StartPrefetch begins to load the whole volume into this node's read cache, unless a prefetch is
// running. It verifies what is cached already, yields to reads, and fetches nothing if the data does
// not fit. CacheStatus reports progress and the result. Replicas can prefetch too.
func (v *Volume) StartPrefetch() error {
	if err := v.over(); err != nil {
		return err
	}
	if !v.e.tier.disk.Up() {
		return ErrNoCacheDisk
	}
	if !v.tier.prefetch.snapshot().Running {
		v.startPrefetch(true)
	}
	return nil
}

// CancelPrefetch stops a running prefetch. It has no effect on a pinned volume.
func (v *Volume) CancelPrefetch() {
	p := &v.tier.prefetch
	p.mu.Lock()
	defer p.mu.Unlock()
	if v.tier.disk.Pinned() > 0 {
		return
	}
	p.stopLocked()
	if s := &p.status; s.Running {
		s.Running, s.Finished, s.Error = false, time.Now(), "cancelled"
	}
}

// refill reports that destaged data may be missing from the disk. A pinned volume fetches it soon.
func (v *Volume) refill() {
	if v.tier.disk.Pinned() > 0 && v.e.tier.disk.Up() {
		v.startPrefetch(false)
	}
}

// startPrefetch asks for a pass over the volume: now, or after the current pass and a pause.
func (v *Volume) startPrefetch(now bool) {
	p, delay := &v.tier.prefetch, refillPause
	p.mu.Lock()
	defer p.mu.Unlock()
	if now {
		p.stopLocked()
		p.status, delay = PrefetchStatus{Running: true}, 0
	}
	if p.again = true; p.cancel == nil {
		ctx, cancel := context.WithCancel(v.ctx)
		p.cancel = cancel
		v.e.tier.spawn(func() { v.prefetchLoop(ctx, delay) })
	}
}

func (v *Volume) prefetchLoop(ctx context.Context, delay time.Duration) {
	p := &v.tier.prefetch
	retry := backoff.New(refillPause, time.Minute)
	for delay == 0 || backoff.Sleep(ctx, delay) == nil {
		began := time.Now()
		p.update(ctx, func() { p.status, p.again = PrefetchStatus{Running: true}, false })
		err := v.prefetchPass(ctx)
		p.update(ctx, func() {
			s := &p.status
			s.Running, s.Finished = false, time.Now()
			if err == nil {
				s.TotalBytes = s.DoneBytes // writes may have changed it
			} else {
				s.Error = err.Error()
				v.log.Warn("prefetch failed", "err", err)
			}
			if err == nil && !p.again || v.tier.disk.Pinned() == 0 || v.over() != nil || !v.e.tier.disk.Up() {
				p.stopLocked()
			}
		})
		if err == nil {
			retry.Reset()
		}
		delay = max(refillPause, retry.Next(), time.Since(began))
	}
}

// eachStep calls visit with the destaged extents of each step of the volume that has any.
func (v *Volume) eachStep(ctx context.Context, visit func([]extent.Extent) error) error {
	for start := uint64(0); start*sectorBytes < uint64(v.size.Load()); start += prefetchStep {
		var list []extent.Extent
		p := patience{ctx: ctx, limit: v.e.opt.CommandWait}
		err := v.withCompleteMap(&p, func() (err error) {
			list, err = v.lookupClean(start, prefetchStep)
			return err
		})
		p.end()
		if err = cmp.Or(ctx.Err(), v.over(), err); err == nil && len(list) > 0 {
			err = visit(list)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func bytesIn(list []extent.Extent) (n int64) {
	for i := range list {
		n += int64(list[i].Sectors) * sectorBytes
	}
	return n
}

// measure returns the volume's destaged bytes and the cache space that they need.
func (v *Volume) measure(ctx context.Context) (data, space int64, err error) {
	var next uint64 // the first line that was not counted
	err = v.eachStep(ctx, func(list []extent.Extent) error {
		data += bytesIn(list)
		for _, x := range list {
			first := max(next, x.Start/readcache.LineSectors)
			next = (x.End()-1)/readcache.LineSectors + 1
			space += int64(next-first) * lineBytes
		}
		return nil
	})
	return data, space, err
}

func (v *Volume) prefetchPass(ctx context.Context) error {
	for o := v.down.Load(); o != nil && o.state == StateOpening; o = v.down.Load() {
		if backoff.Sleep(ctx, 100*time.Millisecond) != nil {
			return ctx.Err()
		}
	}
	total, space, err := v.measure(ctx)
	if err == nil {
		err = v.CheckCacheSpace(space)
	}
	if err != nil {
		return err
	}
	p := &v.tier.prefetch
	p.update(ctx, func() { p.status.TotalBytes = total })

	// Two steps overlap, so that the bucket is never idle. A damaged object does not end the pass.
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var steps sync.WaitGroup
	var damage error // guarded by p.mu
	slots := make(chan struct{}, 2)
	err = v.eachStep(ctx, func(list []extent.Extent) error {
		slots <- struct{}{}
		steps.Go(func() {
			defer func() { <-slots }()
			fetched, err := v.prefetchExtents(ctx, list)
			p.update(ctx, func() {
				switch s := &p.status; {
				case err == nil:
					s.DoneBytes += bytesIn(list)
					s.FetchedBytes += fetched
					s.TotalBytes = max(s.TotalBytes, s.DoneBytes)
				case isUnreadable(err):
					damage = err
				default:
					stop(err)
				}
			})
		})
		return nil
	})
	steps.Wait()
	return cmp.Or(context.Cause(ctx), err, damage)
}

// prefetchExtents brings extents onto the disk, and returns how many bytes were missing. It retries
// for as long as a command would.
func (v *Volume) prefetchExtents(ctx context.Context, list []extent.Extent) (fetched int64, err error) {
	for _, x := range list {
		v.diskFor(&x).Protect(x.Start, x.Sectors)
	}
	missing := v.unverified(list)
	fetched = bytesIn(missing)
	retry := backoff.New(turnFirst, 2*v.e.opt.CommandWait)
	for again := false; len(missing) > 0; again = true {
		wait := retry.Next()
		err = v.load(ctx, missing, bulk).wait(ctx)
		if !v.e.tier.disk.Wait(ctx) {
			return 0, errors.Join(err, errNotCached)
		}
		if isBucketDamage(err) && slices.ContainsFunc(missing, func(x extent.Extent) bool { return v.hasMoved(&x) }) {
			start := missing[0].Start
			if list, err = v.lookupClean(start, missing[len(missing)-1].End()-start); err == nil {
				_, err = v.prefetchExtents(ctx, list)
			}
			return fetched, err
		}
		if err == nil || wait > v.e.opt.CommandWait/2 || isUnreadable(err) && again || backoff.Sleep(ctx, wait) != nil {
			return fetched, err
		}
		missing = v.unverified(missing)
	}
	return fetched, nil
}

// unverified reads extents from the disk, line by line, and returns the parts that it lacks.
func (v *Volume) unverified(list []extent.Extent) (missing []extent.Extent) {
	var parts []extent.Extent
	var pieces []readcache.Piece
	verify := func() {
		v.readDisk(pieces, (*readcache.DiskVolume).Verify)
		for i := range pieces {
			if !pieces[i].Found {
				missing = append(missing, parts[i])
			}
		}
		parts, pieces = parts[:0], pieces[:0]
	}
	line := make([]byte, lineBytes)
	for x := range partsOf(list...) {
		if len(parts) > 0 && parts[0].Start/readcache.LineSectors != x.Start/readcache.LineSectors {
			verify()
		}
		data := line[x.Start%readcache.LineSectors*sectorBytes:][:x.Sectors*sectorBytes]
		parts = append(parts, x)
		pieces = append(pieces, readcache.Piece{Sector: x.Start, Version: v.versionOf(&x), Data: data})
	}
	verify()
	return missing
}
