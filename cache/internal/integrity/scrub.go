package integrity

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"time"

	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// scrubRest is the pause after reading an object, as a multiple of the time that the read took.
const scrubRest = 4

// scrubWindow is the most objects that one step of a pass covers: 256 GiB of full objects.
const scrubWindow = 1 << 15

// Scrubbed returns when this node last finished a scrub pass, or the zero time.
func (c *Checker) Scrubbed() time.Time {
	if at := c.scrubbed.Load(); at != nil {
		return *at
	}
	return time.Time{}
}

// scrubJob runs the passes. Their times and numbers follow from the wall clock and the UUID, so
// volumes are spread out, and restarts and failovers keep the schedule.
type scrubJob struct {
	c       *Checker
	next    scrubCursor
	resumed bool // the pass was begun in an earlier term
	at      time.Time
}

func (c *Checker) newScrubJob(now time.Time) jobs.Job {
	interval := c.node.ScrubInterval
	j := &scrubJob{c: c}
	j.next.Pass, j.at = c.scrubClock(now)
	if next, ok := c.node.loadCursor(c.env.ID); ok {
		j.next, j.resumed, j.at = next, true, now.Add(interval/100)
	}
	// A retry lists its window again, but does not repeat the reads of data that have succeeded.
	return jobs.Job{Name: "scrub", Period: interval, Retry: min(interval/100, 2*time.Minute), MaxRetry: min(interval, time.Hour), Next: j.Next, Run: j.Run}
}

// scrubClock returns the number and the end of the interval in which now lies.
func (c *Checker) scrubClock(now time.Time) (pass uint64, end time.Time) {
	interval := c.node.ScrubInterval
	clock := time.Duration(now.UnixNano()) + time.Duration(binary.BigEndian.Uint64(c.env.ID[8:])%uint64(interval))
	return uint64(clock / interval), now.Add(interval - clock%interval)
}

func (j *scrubJob) Next(time.Time) time.Time {
	if j.c.env.Stopped() != nil {
		return time.Time{}
	}
	return j.at
}

// Run makes one step.
func (j *scrubJob) Run(ctx context.Context) error {
	share := j.c.newShare(j.next, false)
	if err := j.c.scrubStep(ctx, share); err != nil {
		return j.c.outcome(err)
	}
	now := time.Now()
	j.next.From, j.at = share.Window.To, now
	if share.Window != (volumelog.Window{}) && j.c.env.FormatLevel.Load() >= cursorLevel {
		j.c.env.Files.Note(j.c.node.saveCursor(j.c.env.ID, j.next))
	}
	if share.last() {
		j.c.scrubbed.Store(&now)
		pass, end := j.c.scrubClock(now)
		if !j.resumed {
			pass = j.next.Pass + 1 // a slow pass skips no share
		}
		j.next.Pass, j.at, j.resumed = pass, end, false
	}
	return nil
}

// eachWindow runs all steps of a pass that reads no share of the data.
func (c *Checker) eachWindow(ctx context.Context, step func(context.Context, *scrubShare) error) error {
	for next := (scrubCursor{}); ; {
		share := c.newShare(next, true)
		if err := step(ctx, share); err != nil || share.last() {
			return err
		}
		next.From = share.Window.To
	}
}

func (n *Node) window() int { return cmp.Or(n.ScrubWindow, scrubWindow) }

// scrubStep chooses the end of the share's window, and checks the objects in it. The first step of a
// pass also checks the records and the maps.
func (c *Checker) scrubStep(ctx context.Context, share *scrubShare) error {
	ctx = meter.WithJob(ctx, meter.Scrub)
	if err := c.AwaitAttached(ctx); err != nil {
		return err
	}
	if err := c.checkSuccession(ctx); err != nil {
		return err
	}
	live, err := c.home.CensusFrom(ctx, share.Window.From, c.node.window())
	if err != nil {
		return err
	}
	for read := range c.node.scrubReads.Range {
		if read.(scrubRead).pass+2 < share.pass {
			c.node.scrubReads.Delete(read)
		}
	}
	stored := c.home.At() // before the inventory lists the volume
	if share.first() {
		if err := c.RepairRecords(ctx); err != nil {
			return err
		}
	}
	share.Window = live.Window
	if err := share.Narrow(ctx, c.env.ID, c.node.window()); err != nil {
		return err
	}
	var suspects []volumelog.Position // collection may have deleted them meanwhile
	good := map[volumelog.Position]bool{}
	check := c.scrubOnce(ctx, share, good)
	for p := range live.Objects {
		if ok, err := check(p); err != nil {
			return err
		} else if !ok {
			suspects = append(suspects, p)
		}
	}
	if err := c.recordAndRepair(ctx, suspects, share); err != nil {
		return err
	}
	if share.last() {
		c.host.Sweep()
		if c.node.Mirrors != nil {
			c.node.Mirrors.Scrub(c.home.Bucket.URL(), c.env.ID, c.newShare(scrubCursor{Pass: share.pass}, share.empty).has)
		}
	}
	return c.scrubPast(ctx, stored, share, good)
}

// scrubPast checks the snapshots and the history.
func (c *Checker) scrubPast(ctx context.Context, stored home.Meta, share *scrubShare, good map[volumelog.Position]bool) error {
	defer c.recordPast(ctx)
	if err := c.scrubSnapshots(ctx, share, c.scrubOnce(ctx, share, good)); err != nil {
		return err
	}
	_, err := c.checkHistory(ctx, stored, share, good)
	return err
}

// scrubOnce returns scrubObject for the objects of the window that are not in good yet.
func (c *Checker) scrubOnce(ctx context.Context, share *scrubShare, good map[volumelog.Position]bool) func(volumelog.Position) (bool, error) {
	return func(p volumelog.Position) (ok bool, err error) {
		if !share.Window.Has(p) {
			return true, nil
		}
		if !good[p] {
			good[p], err = c.scrubObject(ctx, share, p)
		}
		return good[p], err
	}
}

// FindLostSnapshots records the snapshots and the parts of the history whose objects are not listed.
func (c *Checker) FindLostSnapshots(ctx context.Context) error {
	return c.eachWindow(ctx, func(ctx context.Context, share *scrubShare) error {
		stored := c.home.At()
		if len(c.host.Snapshots().All()) > 0 {
			if err := share.Narrow(ctx, c.env.ID, c.node.window()); err != nil {
				return err
			}
		}
		return c.scrubPast(ctx, stored, share, map[volumelog.Position]bool{})
	})
}

// scrubShare is what one step reads. Of the rest of its window it checks that the inventory lists it.
type scrubShare struct {
	node  *Node
	pass  uint64
	empty bool
	volumelog.Inventory
}

func (c *Checker) newShare(at scrubCursor, empty bool) *scrubShare {
	inventory := volumelog.Inventory{Bucket: c.home.Bucket, Window: volumelog.Window{From: at.From}}
	return &scrubShare{node: c.node, pass: at.Pass, empty: empty, Inventory: inventory}
}

func (s *scrubShare) first() bool { return s.Window.From.IsZero() }
func (s *scrubShare) last() bool  { return s.Window.To.IsZero() }

// inventory returns that of a share, or a new one for a verification, which has no share.
func (c *Checker) inventory(share *scrubShare) *volumelog.Inventory {
	if share == nil {
		return &volumelog.Inventory{Bucket: c.home.Bucket}
	}
	return &share.Inventory
}

// has reports whether the pass reads what is stored at p.
func (s *scrubShare) has(p volumelog.Position) bool {
	if s.empty || s.node.ScrubReadPeriod <= 0 {
		return false
	}
	shares := uint64(max(1, s.node.ScrubReadPeriod/s.node.ScrubInterval))
	return shareOf(p, shares) == s.pass%shares
}

// shareOf deals consecutive objects to shares that lie far apart. Otherwise a run of full objects that is
// shorter than the period would be read on consecutive days, the same ones in every volume.
func shareOf(p volumelog.Position, shares uint64) uint64 {
	stride := shares * 382 / 1000 // the golden section
	for gcd(stride, shares) != 1 {
		stride++
	}
	high, low := bits.Mul64(p.Epoch+p.Seq, stride)
	return bits.Rem64(high, low, shares)
}

func gcd(a, b uint64) uint64 {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}

// reads reports whether the pass must read the manifest or the parts that are stored at p under the
// given keys.
func (s *scrubShare) reads(ctx context.Context, p volumelog.Position, keys ...string) (bool, error) {
	if !s.first() {
		return false, nil
	}
	if s.has(p) {
		return true, nil
	}
	for _, key := range keys {
		if listed, err := s.HasMapKey(ctx, key); !listed {
			return err == nil, err
		}
	}
	return false, nil
}

// scrubObject reads an object if it is not listed, or belongs to this pass's share of the data.
func (c *Checker) scrubObject(ctx context.Context, share *scrubShare, p volumelog.Position) (ok bool, err error) {
	id, pass := c.home.ObjectVolume(p.Epoch), share.pass
	listed, err := share.HasData(ctx, id, p)
	if err != nil || listed && !share.has(p) {
		return listed, err
	}
	entry, _ := c.node.scrubReads.LoadOrStore(scrubRead{c.home.Bucket.URL(), volumelog.LogKey(id, p), pass}, &sharedRead{turn: make(chan struct{}, 1)})
	read := entry.(*sharedRead)
	select {
	case read.turn <- struct{}{}:
		defer func() { <-read.turn }()
	case <-ctx.Done():
		return false, ctx.Err()
	}
	if listed && read.intact {
		return true, nil
	}
	began := time.Now()
	if read.intact, err = c.home.Intact(ctx, p); read.intact {
		err = backoff.Sleep(ctx, scrubRest*time.Since(began))
	} else if errors.Is(err, objectstore.ErrArchived) {
		c.env.Log.Warn("the scrub skips an archived object", "key", volumelog.LogKey(id, p))
		return true, nil
	}
	return read.intact, err
}

// scrubRead names the read of an object in one pass. All volumes that need an object find it due in
// the same pass, so a node's clones read it once between them, with or without their parent.
type scrubRead struct {
	bucket, key string
	pass        uint64
}

type sharedRead struct {
	turn   chan struct{} // guards intact
	intact bool
}

// recordAndRepair records the suspects that are damaged and live, checks the log, and repairs.
func (c *Checker) recordAndRepair(ctx context.Context, suspects []volumelog.Position, share *scrubShare) error {
	if err := c.InTask(ctx, &c.recheck, func(ctx context.Context) error {
		if _, err := c.FindDamaged(ctx, suspects); err != nil {
			return err
		}
		return cmp.Or(c.verifyLog(ctx, nil, share), c.recheckDamage(ctx))
	}); err != nil {
		return err
	}
	if !c.env.Format3() { // a repair needs it
		return nil
	}
	bytes, err := c.host.Repair(ctx)
	if bytes > 0 {
		c.env.Event("warning", "bucket_repaired", fmt.Sprintf("the scrub rewrote %d bytes of damaged objects", bytes))
	}
	return err
}
