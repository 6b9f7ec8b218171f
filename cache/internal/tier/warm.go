package tier

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/internal/workingset"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/internal/meter"
)

// A replica caches what is written from its own journal. A node that may take the volume over also
// loads its working set.

const (
	// warmBytes of downloads end a call of Warm or WarmSet.
	warmBytes = 256 << 20

	// A working set that keeps changing would have every miss downloaded twice. So after its first pass,
	// a replica downloads its size once in allowancePeriod, and dailyAllowance more.
	allowancePeriod = 60 * 24 * time.Hour
	dailyAllowance  = 128 << 20
	// freeAllowance multiplies both where downloads are free. They still take requests and the link.
	freeAllowance = 4

	// fillTime is how long the downloads count as one-time work. They soon use up the initial allowance.
	fillTime = 24 * time.Hour

	// lateSet is how long an announced list counts as being on its way to a mirror.
	lateSet = time.Minute
)

// replicaSet is the state of WarmSet.
type replicaSet struct {
	stored atomic.Pointer[storedSet] // nil unless the node is meant to take over
	stale  atomic.Bool               // data may have left the cache since the pass began
	late   atomic.Bool

	mu          fair.Mutex // guards what follows
	began       time.Time
	announced   uint64
	announcedAt time.Time
	readAt      time.Time // when to look for the announced list; zero once it is found
	pass        setPass
	passed      workingset.List // of the last whole pass
	repeatAt    time.Time       // of a pass that has left hot lines out
	allowance   allowance
}

// allowance limits a replica's downloads.
type allowance struct {
	used int64
	at   time.Time // of used; zero until the first pass is done
}

// left returns the bytes for a section of a list of the given size. Recent lines change most, and
// leave enough for the others to change completely.
func (a *allowance) left(size int64, section int) int64 {
	if a.at.IsZero() {
		return unlimited
	}
	hourly := float64(size)/allowancePeriod.Hours() + dailyAllowance/24.0
	a.used, a.at = max(a.used-int64(hourly*time.Since(a.at).Hours()), 0), time.Now()
	if section == recentLines {
		return warmBytes - a.used
	}
	return warmBytes + size - a.used
}

// WarmSet keeps a revision of the working set cached on a replica, and reports whether another call
// would fetch more. It does no I/O while nothing changes. A standby site has no journal, and must fetch
// every overwritten line, so its allowance covers only the recent lines.
func (t *Tier) WarmSet(ctx context.Context, revision uint64) (more bool, err error) {
	if !t.env.In(work.Standby) || !t.node.disk.Up() || revision == 0 {
		return false, nil
	}
	if err := t.AwaitReadable(ctx); err != nil {
		return false, err
	}
	t.SetOwned(false)
	ctx = meter.WithDefaultJob(ctx, meter.Warm)
	r := &t.set.replica
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.began = cmp.Or(r.began, time.Now()); time.Since(r.began) < fillTime {
		ctx = meter.WithOnce(ctx)
	}
	set, err := t.followSet(ctx, revision)
	if err != nil {
		return false, err
	}
	switch {
	case !r.pass.done():
	case r.stale.Swap(false):
		t.Settle(ctx) // overwritten lines must count as missing
		r.pass, r.passed = t.newPass(t.withoutEvicted(set.List, r.passed)), set.List
	case r.pass.lacksHot && time.Now().After(r.repeatAt):
		r.pass = t.newPass(workingset.List{Hot: set.Hot})
	default:
		return false, nil
	}
	for total := int64(0); !r.pass.done(); {
		if total >= warmBytes {
			return true, nil
		}
		fetched, err := t.warmStep(ctx, set)
		if err != nil {
			return false, err
		}
		total += fetched
	}
	if r.allowance.at.IsZero() {
		r.allowance = allowance{at: time.Now()}
	}
	r.repeatAt = time.Now().Add(30*time.Second + time.Duration(set.Hot.Len())*time.Millisecond)
	t.set.onceBytes.Store(int64(set.OnceLines()) * lineBytes)
	if t.ExpireWarm() && r.pass.lacksHot {
		r.stale.Store(true)
	}
	return r.stale.Load(), nil
}

// withoutEvicted leaves out the starts and recent lines that an earlier list had too, if a full cache has
// not kept them. It would only evict them again.
func (t *Tier) withoutEvicted(l, earlier workingset.List) workingset.List {
	if usage := t.node.Usage(); usage.Used < usage.Capacity/8*7 {
		return l
	}
	tried, shared := earlier.Once(), t.sharedDisk()
	evicted := func(line uint32) bool {
		start := uint64(line) * readcache.LineSectors
		return tried[line] && !t.disk.HasLine(start) && !shared.HasLine(start)
	}
	l.Starts = [][]uint32{slices.DeleteFunc(slices.Concat(l.Starts...), evicted)}
	l.Recent = slices.DeleteFunc(slices.Clone(l.Recent), evicted)
	return l
}

// warmStep is step within the allowance.
func (t *Tier) warmStep(ctx context.Context, set *storedSet) (fetched int64, err error) {
	r := &t.set.replica
	section := r.pass.section()
	if metered := t.env.Replicated || section == recentLines; !metered {
		return t.step(ctx, &r.pass, unlimited)
	}
	fetched, err = t.step(ctx, &r.pass, r.allowance.left(set.bytes, section))
	if t.freeDownloads() {
		r.allowance.used += fetched / freeAllowance
	} else {
		r.allowance.used += fetched
	}
	return fetched, err
}

// followSet returns the newest list that the replica has found. It looks for a missing revision at
// growing intervals.
func (t *Tier) followSet(ctx context.Context, revision uint64) (*storedSet, error) {
	r, now := &t.set.replica, time.Now()
	old := r.stored.Load()
	if revision != r.announced || old == nil {
		r.announced, r.announcedAt, r.readAt = revision, now, now
	}
	waited := now.Sub(r.announcedAt)
	defer func() { r.late.Store(!r.readAt.IsZero() && waited < lateSet) }()
	if r.readAt.IsZero() || now.Before(r.readAt) {
		return old, nil
	}
	set, err := t.readSet(ctx, t.ownStore())
	if err != nil {
		return nil, err
	}
	if r.readAt = now.Add(min(waited/2, saveDelay)); set.revision >= revision {
		r.readAt = time.Time{}
	}
	set.bytes = set.Bytes()
	r.stored.Store(&set)
	r.stale.Store(true)
	return &set, nil
}

// WarmStatus returns the size of the list that WarmSet keeps, and whether a newer one is expected soon.
func (t *Tier) WarmStatus() (bytes int64, late bool) {
	if s := t.set.replica.stored.Load(); s != nil {
		bytes = s.bytes
	}
	return bytes, t.set.replica.late.Load()
}

// Rewarm reports that data of the working set may have left the cache.
func (t *Tier) Rewarm() { t.set.replica.stale.Store(true) }

// ForgetSet ends the calls of WarmSet.
func (t *Tier) ForgetSet() {
	t.set.replica.stored.Store(nil)
	t.set.onceBytes.Store(0)
}

// Warm is WarmSet for hot lines that an owner below setLevel has sent.
func (t *Tier) Warm(ctx context.Context, lines []uint32) (more bool, err error) {
	if !t.env.In(work.Standby) || !t.node.disk.Up() {
		return false, nil
	}
	if err := t.AwaitReadable(ctx); err != nil {
		return false, err
	}
	t.SetOwned(false)
	ctx = meter.WithDefaultJob(ctx, meter.Warm)
	budget := int64(warmBytes)
	for p := t.newPass(workingset.List{Hot: workingset.RunsOf(lines)}); !p.done(); {
		fetched, err := t.step(ctx, &p, budget)
		if err != nil {
			return false, err
		}
		budget -= fetched
	}
	return budget <= 0, nil
}
