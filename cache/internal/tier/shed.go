package tier

import (
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/pool"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/readcache"
)

// A busy node with a nearly full cache sheds: it drops the uploaded data of replicas that no host
// reads, instead of copying it to free a file. See DESIGN.md.

const (
	// A node can bear writes of quietBytesPerSecond. If freeing files for them takes over one part in
	// copyingShare of the time, it bears less, down to one part in slowestShare of that rate.
	quietBytesPerSecond = 8 << 20
	copyingShare        = 8
	slowestShare        = 16
	// busyMemory is how long a node can stay busy after the writes have ended.
	busyMemory = time.Minute

	// uploadValidFor is how long an upload shows that its bucket is reachable.
	uploadValidFor = 2 * time.Second

	// gainToPrefer is the share of a file by which shedding it must beat shedding the emptiest one.
	gainToPrefer = 0.1
)

// writeLoad is a leaky bucket of the journal's segments, which drains at the rate that the node can bear.
type writeLoad struct {
	head    uint64        // the generation that was last counted
	drained time.Time     // when the bucket is empty
	period  time.Duration // for one segment to drain
	freeing time.Duration // spent on freeing files since head began
}

func (l *writeLoad) countFreeing(since time.Time) { l.freeing += time.Since(since) }

// isBusy counts the segments that have begun since the last call. A single segment makes no node busy.
func (l *writeLoad) isBusy(head uint64, segmentBytes int64) bool {
	shortest := time.Duration(float64(segmentBytes) / quietBytesPerSecond * float64(time.Second))
	level := max(time.Until(l.drained), 0)
	if begun := time.Duration(head - l.head); l.head != 0 && begun > 0 {
		// Shedding hides what copying would cost, so the period shrinks only slowly.
		l.period = min(max(shortest, copyingShare*l.freeing/begun, l.period-l.period/16), slowestShare*shortest)
		level, l.freeing = min(level+begun*l.period, l.period+shortest+busyMemory), 0
	}
	l.head, l.drained = head, time.Now().Add(level)
	return level > l.period+shortest
}

// updateShedding decides whether the node sheds. crowded says that data takes over two thirds of the
// cache. Shedding itself ends that, so a recent drop counts too.
func (n *Node) updateShedding(space poolSpace, crowded bool) {
	c := &n.cleaner
	busy := c.load.isBusy(space.head, n.opt.SegmentBytes)
	overtaken := space.spares == 0 && space.head > c.passBegan
	lacksRoom := crowded || space.full || space.head < c.shedUntil
	c.shedding.Store(space.shared && lacksRoom && (busy || overtaken))
}

// upload is the latest evidence that a bucket is reachable.
type upload struct {
	generation uint64 // that was active in this node's journal
	at         time.Time
}

// noteUpload records that the volume's owner has stored an object.
func (t *Tier) noteUpload() {
	if t.node.opt.Journal == nil {
		return
	}
	head, _ := t.node.opt.Journal.Head()
	last := t.fetcher.uploaded.Swap(&upload{head, time.Now()})
	if first := last == nil || last.generation != head; first && t.node.cleaner.shedding.Load() {
		t.node.cleaner.signal()
	}
}

func (t *Tier) isUnpinnedReplica() bool { return t.env.In(work.Standby) && t.disk.Pinned() == 0 }

// isSheddable reports whether the volume is an unpinned replica whose bucket has taken an upload
// since a generation of the journal began.
func (t *Tier) isSheddable(since uint64) bool {
	last := t.fetcher.uploaded.Load()
	uploaded := last != nil && last.generation >= since && time.Since(last.at) < uploadValidFor
	return uploaded && t.isUnpinnedReplica() && t.home.Gate.Closed() == nil
}

// sheddableShare returns the share of a file that shedding would free.
func (n *Node) sheddableShare(file pool.Segment, since uint64) float64 {
	var bytes int64
	for _, id := range n.pool.Volumes(file.ID) {
		if t := n.opt.Volume(id); t != nil && t.isSheddable(since) {
			bytes += n.pool.BytesIn(id, file.ID)
		}
	}
	return float64(bytes) / float64(n.opt.SegmentBytes)
}

// fileToShed returns the emptiest file, or one that shedding would leave much emptier. It reports
// false if neither has anything to shed.
func (n *Node) fileToShed(emptiest pool.Segment, since uint64) (best pool.Segment, found bool) {
	share := n.sheddableShare(emptiest, since)
	best, found = emptiest, share > 0
	needed := emptiest.Garbage + share + gainToPrefer
	if needed >= 1 {
		return best, found
	}
	for file := range n.pool.Search(&n.cleaner.toShed, searchedFiles) {
		if gain := file.Garbage + n.sheddableShare(file, since); gain > needed {
			best, found, needed = file, true, gain
		}
	}
	return best, found
}

// shedStep sheds one file, and reports whether it did. If it lacks only an upload during the active
// segment, and the journal still has a spare, it asks the cleaner to wait for one.
func (n *Node) shedStep(space poolSpace, emptiest pool.Segment) (shed, wait bool) {
	file, found := n.fileToShed(emptiest, space.head-1)
	if !found {
		return false, false
	}
	shed = n.shed(file.ID, space.head)
	return shed, !shed && space.spares > 0
}

// shed takes the sheddable volumes out of a file, and reports whether there were any. Their working
// sets move to lines.
func (n *Node) shed(file, head uint64) (some bool) {
	n.pool.Expire(file, func(id uuid.UUID, list []extent.Extent) bool {
		t := n.opt.Volume(id)
		if t == nil || !t.isSheddable(head) {
			return false
		}
		t.markListed(list)
		t.move(t.env.Ctx, t.survivors(list), readcache.Written)
		done := t.env.Ctx.Err() == nil
		some = some || done
		return done
	})
	if some {
		n.cleaner.shedUntil = head + uint64(n.opt.DiskBytes/n.opt.SegmentBytes)
	}
	return some
}

// markListed makes the lines of list warm that a successor's working set names as hot. A line that was
// overwritten since the last pass of WarmSet may have lost that rank. list is ordered by address.
func (t *Tier) markListed(list []extent.Extent) {
	set := t.set.replica.stored.Load()
	if set == nil {
		return
	}
	var lines []uint32
	for _, x := range byLine(list) {
		lines = append(lines, uint32(x.Start/readcache.LineSectors))
	}
	t.rankHot(t.env.Ctx, set.Hot.Among(slices.Compact(lines)))
}
