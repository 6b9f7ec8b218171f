package tier

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/internal/workingset"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore/backoff"
)

// stepLines are looked up and requested together.
const stepLines = 128 << 20 / lineBytes

// The sections of a list, in order of rank.
const (
	startLines = iota
	hotLines
	recentLines
	sections
)

// setPass is one pass through a list, which fetches what is missing and fits. The zero value is done.
type setPass struct {
	left     [sections]workingset.Runs
	onceRoom int64 // bytes for starts and recent lines
	lacksHot bool  // hot lines were left out
	repeated bool  // a host is reading the lines again, which makes them hot
}

// newPass lets the lines that are not hot fill the free space, or most of the volume's share of a full
// cache. Those that are cached count against the share, or each pass would evict what the last has loaded.
func (t *Tier) newPass(l workingset.List) setPass {
	starts, usage, share := slices.Concat(l.Starts...), t.node.Usage(), t.disk.ColdShare()*3/4
	lines := l.Once()
	for _, disk := range t.disks() {
		for line := range lines {
			if start := uint64(line) * readcache.LineSectors; disk.HasLine(start) && !disk.IsHot(start) {
				share -= lineBytes
			}
		}
	}
	return setPass{
		left:     [sections]workingset.Runs{workingset.RunsOf(starts), l.Hot, workingset.RunsOf(l.Recent)},
		onceRoom: max(share, usage.Capacity-usage.Used),
	}
}

// disks returns the places of the volume's own and inherited data.
func (t *Tier) disks() []*readcache.DiskVolume {
	return slices.Compact([]*readcache.DiskVolume{t.disk, t.sharedDisk()})
}

// section returns the section of the next step, or -1.
func (p *setPass) section() int {
	return slices.IndexFunc(p.left[:], func(r workingset.Runs) bool { return r.Len() > 0 })
}

func (p *setPass) done() bool { return p.section() < 0 }

// step loads the next lines of a pass, of which it fetches at most budget bytes, and returns the size of
// its downloads. After an error, the next call repeats the step. Unreadable data is left out.
func (t *Tier) step(ctx context.Context, p *setPass, budget int64) (fetched int64, err error) {
	if !t.node.disk.Up() {
		*p = setPass{}
		return 0, nil
	}
	section, pri, room := p.section(), listed, p.onceRoom
	lines, rest := p.left[section].Cut(stepLines)
	if section == hotLines {
		pri, room = t.rankHot(ctx, lines)
	} else if p.repeated {
		t.rankHot(ctx, lines)
		pri = repeated
	}
	if room <= 0 && t.env.Replicated { // partly cached lines are about to be evicted
		budget = 0
	}
	plan, err := t.planLines(ctx, lines, room, budget)
	if err != nil {
		return 0, err
	}
	fetched, err = t.loadLines(ctx, plan.missing, pri)
	if errors.Is(err, errNotCached) { // a retry would download it all again
		*p = setPass{}
		return fetched, nil
	} else if err != nil && !home.IsUnreadable(err) {
		return 0, err
	}
	t.Settle(ctx) // the next step must see how much room is left
	if p.left[section] = rest; section == hotLines {
		p.lacksHot = p.lacksHot || plan.partial
	} else {
		p.onceRoom -= plan.space
	}
	return fetched, nil
}

// loadLines fetches parts, and returns the size of their frames. It repeats failed GETs for as long as
// others succeed. A long pass meets many failures, and its job would pause for longer after each.
func (t *Tier) loadLines(ctx context.Context, missing []extent.Extent, pri priority) (int64, error) {
	req := t.load(ctx, missing, pri)
	err := req.wait(ctx)
	for work.Unreachable(err) && backoff.Sleep(ctx, work.RetryFirst) == nil {
		left := t.uncached(missing)
		if bytesIn(left) >= bytesIn(missing) {
			break
		}
		missing = left
		err = t.load(ctx, missing, pri).wait(ctx)
	}
	return req.bytes, err
}

// rankHot gives the cached lines of a list their rank, and returns the priority and the room for the
// others. An owner's hot lines displace warm ones. A replica's displace neither kind.
func (t *Tier) rankHot(ctx context.Context, lines []uint32) (priority, int64) {
	owned, rank := t.env.Serving() == nil, (*readcache.DiskVolume).KeepWarm
	if owned {
		rank = (*readcache.DiskVolume).Protect
	}
	for _, disk := range t.disks() {
		for _, line := range lines {
			rank(disk, uint64(line)*readcache.LineSectors, readcache.LineSectors)
		}
	}
	t.rankPooled(ctx, lines, owned)
	if owned {
		return bulk, t.node.disk.PinLimit() - t.node.Usage().Hot
	}
	return warming, t.node.warmRoom()
}

// rankPooled marks lines where the pool has them. Only those that its index cannot remember move to the disk.
func (t *Tier) rankPooled(ctx context.Context, lines []uint32, owned bool) {
	var unmarked []extent.Extent
	for _, line := range lines {
		if start := uint64(line) * readcache.LineSectors; !t.disk.HasLine(start) && !t.node.pool.Mark(t.env.ID, line, owned) {
			unmarked = t.node.pool.Lookup(t.env.ID, start, readcache.LineSectors, unmarked)
		}
	}
	if owned {
		t.move(ctx, unmarked, readcache.Prefetched)
	} else if t.node.warmRoom() >= bytesIn(unmarked) {
		t.move(ctx, unmarked, readcache.Warmed)
	}
}

// linePlan says how to get lines onto the disk.
type linePlan struct {
	missing []extent.Extent
	space   int64 // bytes of new slots
	partial bool  // lines were left out
}

// planLines looks up the lines that the cache lacks, as far as room and budget allow.
func (t *Tier) planLines(ctx context.Context, lines []uint32, room, budget int64) (plan linePlan, _ error) {
	timeout := work.Timeout{Parent: ctx, Limit: t.env.CommandWait}
	defer timeout.Stop()
	size, shared := uint64(t.env.Size.Load())/work.SectorBytes, t.sharedDisk()
	var pooled []extent.Extent
	for _, line := range lines {
		start := uint64(line) * readcache.LineSectors
		if start >= size || t.disk.Contains(start, readcache.LineSectors) {
			continue
		}
		if pooled = t.node.pool.Lookup(t.env.ID, start, readcache.LineSectors, pooled[:0]); bytesIn(pooled) == lineBytes {
			continue
		}
		space := plan.space
		if !t.disk.HasLine(start) && !shared.HasLine(start) {
			space += lineBytes
		}
		if space > max(room, 0) || budget <= 0 {
			plan.partial = true
			continue
		}
		var list []extent.Extent
		if err := t.host.WithCompleteMap(&timeout, func() (err error) {
			list, err = t.LookupClean(start, readcache.LineSectors)
			return err
		}); err != nil {
			return plan, err
		}
		if parts := t.uncached(list); len(parts) > 0 {
			plan.missing, plan.space, budget = append(plan.missing, parts...), space, budget-bytesIn(parts)
		}
	}
	return plan, ctx.Err()
}

const unlimited = stepLines * lineBytes

// finish runs the rest of a pass. A bucket's volumes take turns, because each step measures the room anew.
func (t *Tier) finish(ctx context.Context, p *setPass) (err error) {
	for !p.done() && err == nil {
		err = t.fetcher.loads.Do(ctx, func() error {
			_, err := t.step(ctx, p, unlimited)
			return err
		})
	}
	return err
}

// loadStart loads a start that a host is repeating. The host would fetch all of it anyway, so it does not
// wait for other volumes' lists, and shares the cache only with other starts.
func (t *Tier) loadStart(lines []uint32) {
	ctx, p := meter.WithJob(t.env.Ctx, meter.Read), t.newPass(workingset.List{Starts: [][]uint32{lines}})
	usage := t.node.Usage()
	room := (usage.Capacity - usage.Pinned) * 3 / 5
	if int64(len(lines))*lineBytes > room { // for this cache, it is a scan
		return
	}
	p.repeated, p.onceRoom = true, room/t.node.starts.Add(1)
	defer t.node.starts.Add(-1)
	for err := error(nil); err == nil && !p.done(); { // after an error, the host's reads fetch the rest
		_, err = t.step(ctx, &p, unlimited)
	}
}

// loadSet loads the owner's working set in place of a whole volume, and reports whether there is one.
func (t *Tier) loadSet(ctx context.Context) (found bool, err error) {
	var stored storedSet
	if t.StoresSets() && t.env.Serving() == nil {
		if stored, err = t.adoptSet(ctx); err != nil {
			return false, err
		}
	}
	l := t.recorded()
	l.Hot = stored.Hot
	p := t.newPass(l)
	return l.Bytes() > 0, t.finish(ctx, &p)
}

// originPause is the least time between two searches of a clone for the starts of its siblings.
const originPause = time.Hour

// loadJob loads the working set at the beginning of an ownership term.
type loadJob struct {
	t        *Tier
	pass     *setPass  // nil until the list is read
	searchAt time.Time // the earliest time of the next search
}

// Next implements jobs.Job.Next.
func (j *loadJob) Next(now time.Time) time.Time {
	t := j.t
	if hasWork := t.set.loading.Load() || t.set.wantsOrigin.Load(); hasWork && t.StoresSets() && t.env.Stopped() == nil {
		return cmp.Or(j.searchAt, now)
	}
	return time.Time{}
}

// Run implements jobs.Job.Run.
func (j *loadJob) Run(ctx context.Context) error {
	t := j.t
	ctx = meter.WithOnce(meter.WithJob(ctx, meter.Warm))
	if !t.set.loading.Load() { // a sibling may have booted since the clone was made
		if starts, _ := t.originStarts(ctx); len(starts) > 0 {
			t.adopt(workingset.List{Starts: starts})
		}
		j.searchAt = time.Now().Add(originPause)
	} else if err := j.load(ctx); err != nil {
		return t.env.Outcome(err)
	}
	t.set.loading.Store(false)
	t.set.wantsOrigin.Store(false)
	return nil
}

func (j *loadJob) load(ctx context.Context) error {
	t := j.t
	if err := t.env.Serving(); err != nil {
		return err
	}
	stored, err := t.adoptSet(ctx)
	if err != nil {
		return err
	}
	if err := t.AwaitReadable(ctx); err != nil {
		return err
	}
	if j.pass == nil {
		j.pass = new(t.newPass(stored.List))
	}
	return t.finish(ctx, j.pass)
}
