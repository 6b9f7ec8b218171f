package tier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore/backoff"
)

// PrefetchStatus describes a prefetch. See cache.PrefetchStatus.
type PrefetchStatus struct {
	Running                             bool
	TotalBytes, DoneBytes, FetchedBytes int64
	Finished                            time.Time
	Error                               string
}

// prefetcher runs the prefetches of one volume, one at a time.
type prefetcher struct {
	task  jobs.Task
	added sync.Once

	mu     sync.Mutex // guards the rest
	status PrefetchStatus
	due    time.Time          // of the next pass; zero if none is wanted
	cancel context.CancelFunc // of the latest pass; may be nil
}

const (
	prefetchStep = 64 << 20 / work.SectorBytes // sectors that are looked up and requested together
	lineBytes    = readcache.LineSectors * work.SectorBytes
	refillPause  = 5 * time.Second // at least, before a pinned volume is checked again
)

func (p *prefetcher) snapshot() PrefetchStatus {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.status
}

// update calls f with the lock held, unless the pass that has ctx was cancelled.
func (p *prefetcher) update(ctx context.Context, f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if ctx.Err() == nil {
		f()
	}
}

func (p *prefetcher) stopLocked() {
	if p.due = (time.Time{}); p.cancel != nil {
		p.cancel()
	}
	p.task.Wake()
}

func (p *prefetcher) next(time.Time) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.due
}

// StartPrefetch begins to load the whole volume onto the disk, unless a prefetch is running.
func (t *Tier) StartPrefetch() error {
	if err := t.env.Stopped(); err != nil {
		return err
	}
	if !t.node.disk.Up() {
		return ErrNoDisk
	}
	if !t.prefetch.snapshot().Running {
		t.startPrefetch(true)
	}
	return nil
}

// CancelPrefetch stops a running prefetch. It has no effect on a pinned volume.
func (t *Tier) CancelPrefetch() {
	p := &t.prefetch
	p.mu.Lock()
	defer p.mu.Unlock()
	if t.disk.Pinned() > 0 {
		return
	}
	p.stopLocked()
	if s := &p.status; s.Running {
		s.Running, s.Finished, s.Error = false, time.Now(), "cancelled"
	}
}

// Refill reports that destaged data may be missing from the disk. A pinned volume fetches it soon.
func (t *Tier) Refill() {
	if t.disk.Pinned() > 0 && t.node.disk.Up() {
		t.startPrefetch(false)
	}
}

// startPrefetch asks for a pass over the volume: now, or after the current pass and a pause.
func (t *Tier) startPrefetch(now bool) {
	p := &t.prefetch
	p.added.Do(func() {
		t.env.Jobs.Add(&p.task, jobs.Job{Name: "prefetch", Retry: refillPause, Next: p.next, Run: t.runPrefetch})
	})
	p.mu.Lock()
	defer p.mu.Unlock()
	if now {
		p.stopLocked()
		p.status, p.due = PrefetchStatus{Running: true}, time.Now()
		p.task.Retry()
	} else if p.due.IsZero() {
		p.due = time.Now().Add(refillPause)
		p.task.Wake()
	}
}

// runPrefetch makes one pass. Only a pinned volume repeats a failed one.
func (t *Tier) runPrefetch(context.Context) error {
	p, began := &t.prefetch, time.Now()
	ctx, cancel := context.WithCancel(meter.WithJob(t.env.Ctx, meter.Prefetch))
	defer cancel()
	p.mu.Lock()
	if p.due.IsZero() { // it was cancelled before it began
		p.mu.Unlock()
		return jobs.ErrInconclusive
	}
	p.status, p.due, p.cancel = PrefetchStatus{Running: true}, time.Time{}, cancel
	p.mu.Unlock()
	err := t.prefetchPass(ctx)
	p.update(ctx, func() {
		s, again := &p.status, err != nil || !p.due.IsZero()
		s.Running, s.Finished, p.due = false, time.Now(), time.Time{}
		if err == nil {
			s.TotalBytes = s.DoneBytes // writes may have changed it
			t.set.prefetched.Store(true)
			t.set.saver.Wake()
		} else {
			s.Error = err.Error()
		}
		if again && t.disk.Pinned() > 0 && t.env.Stopped() == nil && t.node.disk.Up() {
			p.due = s.Finished.Add(max(refillPause, time.Since(began)))
		}
	})
	switch {
	case ctx.Err() != nil:
		return jobs.ErrInconclusive
	case errors.As(err, new(*SpaceError)), home.IsUnreadable(err): // these have their own problems
		return jobs.Wait(err)
	}
	return t.env.Outcome(err)
}

// eachStep calls visit with the destaged extents of each step of the volume that has any.
func (t *Tier) eachStep(ctx context.Context, visit func([]extent.Extent) error) error {
	for start := uint64(0); start*work.SectorBytes < uint64(t.env.Size.Load()); start += prefetchStep {
		var list []extent.Extent
		p := work.Timeout{Parent: ctx, Limit: t.env.CommandWait}
		err := t.host.WithCompleteMap(&p, func() (err error) {
			list, err = t.LookupClean(start, prefetchStep)
			return err
		})
		p.Stop()
		if err = cmp.Or(ctx.Err(), t.env.Stopped(), err); err == nil && len(list) > 0 {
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
		n += int64(list[i].Sectors) * work.SectorBytes
	}
	return n
}

// measure returns the volume's destaged bytes and the cache space that they need.
func (t *Tier) measure(ctx context.Context) (data, space int64, err error) {
	var next uint64 // the first line that was not counted
	err = t.eachStep(ctx, func(list []extent.Extent) error {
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

func (t *Tier) prefetchPass(ctx context.Context) error {
	for t.env.In(work.Opening) {
		if backoff.Sleep(ctx, 100*time.Millisecond) != nil {
			return ctx.Err()
		}
	}
	if err := t.AwaitReadable(ctx); err != nil {
		return err
	}
	total, space, err := t.measure(ctx)
	if err == nil {
		err = t.CheckSpace(space)
	}
	if errors.As(err, new(*SpaceError)) && t.disk.Pinned() == 0 {
		if found, loadErr := t.loadSet(ctx); loadErr != nil {
			return fmt.Errorf("%w; loading its working set failed: %w", err, loadErr)
		} else if found {
			return fmt.Errorf("only the working set was loaded, as far as it fits: %w", err)
		}
	}
	if err != nil {
		return err
	}
	p := &t.prefetch
	p.update(ctx, func() { p.status.TotalBytes = total })

	// Two steps overlap, so that the bucket is never idle. A damaged object does not end the pass.
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var steps sync.WaitGroup
	var damage error // guarded by p.mu
	slots := make(chan struct{}, 2)
	err = t.eachStep(ctx, func(list []extent.Extent) error {
		slots <- struct{}{}
		steps.Go(func() {
			defer func() { <-slots }()
			fetched, err := t.prefetchExtents(ctx, list)
			p.update(ctx, func() {
				switch s := &p.status; {
				case err == nil:
					s.DoneBytes += bytesIn(list)
					s.FetchedBytes += fetched
					s.TotalBytes = max(s.TotalBytes, s.DoneBytes)
				case home.IsUnreadable(err):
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
func (t *Tier) prefetchExtents(ctx context.Context, list []extent.Extent) (fetched int64, err error) {
	if len(list) > 0 {
		start := list[0].Start
		t.move(ctx, t.node.pool.Lookup(t.env.ID, start, list[len(list)-1].End()-start, nil), readcache.Prefetched)
	}
	for _, x := range list {
		t.diskFor(&x).Protect(x.Start, x.Sectors)
	}
	missing := t.unverified(list)
	fetched = bytesIn(missing)
	retry := backoff.New(work.RetryFirst, 2*t.env.CommandWait)
	for again := false; len(missing) > 0; again = true {
		wait := retry.Next()
		err = t.load(ctx, missing, bulk).wait(ctx)
		if !t.node.disk.Wait(ctx) {
			return 0, errors.Join(err, errNotCached)
		}
		if home.IsDamage(err) && slices.ContainsFunc(missing, func(x extent.Extent) bool { return t.home.HasMoved(&x) }) {
			start := missing[0].Start
			if list, err = t.LookupClean(start, missing[len(missing)-1].End()-start); err == nil {
				_, err = t.prefetchExtents(ctx, list)
			}
			return fetched, err
		}
		if err == nil || wait > t.env.CommandWait/2 || home.IsUnreadable(err) && again || backoff.Sleep(ctx, wait) != nil {
			return fetched, err
		}
		missing = t.unverified(missing)
	}
	return fetched, nil
}

// unverified reads extents from the disk, line by line, and returns the parts that it lacks.
func (t *Tier) unverified(list []extent.Extent) (missing []extent.Extent) {
	t.awaitFill(t.env.Ctx, list...)
	var parts []extent.Extent
	var pieces []readcache.Piece
	verify := func() {
		t.readDisk(t.env.Ctx, pieces, (*readcache.DiskVolume).VerifyFor)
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
		data := line[x.Start%readcache.LineSectors*work.SectorBytes:][:x.Sectors*work.SectorBytes]
		parts = append(parts, x)
		pieces = append(pieces, readcache.Piece{Sector: x.Start, Version: t.versionOf(&x), Data: data})
	}
	verify()
	return missing
}
