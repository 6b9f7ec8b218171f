package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// cycleKind says how much a collection cycle does.
type cycleKind int

const (
	cycleNone   cycleKind = iota
	cycleDelete           // only deletes the objects whose grace period has ended
	cycleBusy             // compacts, and writes a checkpoint if the log has paid for one
	cycleIdle             // compacts further, and writes both checkpoints if the garbage is worth them
	cycleFull             // Collect
	cycleRescue           // in a full store; see rescue.go
)

// cycle is one pass of collection: survey, delete, compact, checkpoint, and survey and delete again.
type cycle struct {
	*collector
	kind cycleKind
	CollectOptions
	retention Retention
	report    CollectReport

	// Of a rescue.
	requested   bool  // by Collect
	unfinished  bool  // it has made enough room for an ordinary cycle to do the rest
	freedBefore int64 // home.freed when it began
}

func (c *cycle) progress(phase string, done, total int64) {
	if c.Progress != nil {
		c.Progress(CollectProgress{phase, done, total})
	}
}

func (c *cycle) readRetention(ctx context.Context) {
	if f := c.v.e.opt.Collection.Retention; f != nil {
		c.retention = f(ctx, c.v.Status().Config.Bucket)
	}
}

func (c *cycle) run(ctx context.Context) error {
	v := c.v
	c.readRetention(ctx)
	settling := c.kind >= cycleIdle && !c.DryRun && v.collectable() == nil
	if settling {
		release := v.releaseDeleted
		if c.kind == cycleFull {
			release = v.ReleaseClones
		}
		if err := release(ctx); err != nil {
			return err
		}
	}
	in, err := c.sweep(ctx)
	if err != nil || c.kind == cycleDelete || !c.DryRun && v.collectable() != nil {
		return err
	}
	var victims []candidate
	if c.kind == cycleFull || !c.retention.KeepsDeleted {
		victims = in.victims(c.kind, &v.e.opt)
	}
	c.report.CompactedObjects += int64(len(victims))
	in.compacted(victims)
	if c.DryRun {
		c.report.RelocatedBytes = liveBytesOf(victims)
		c.report.DeletedObjects, c.report.DeletedBytes = in.dead.objects+in.waiting.objects, in.dead.bytes+in.waiting.bytes
		return nil
	}
	r := relocator{v: v, rest: restFor(in), progress: func(done, total int64) { c.progress("compacting", done, total) }}
	err = r.rewrite(ctx, victims)
	c.report.RelocatedBytes += r.moved
	if err == nil {
		err = v.collectable() // compaction may have found damage
	}
	if err == nil {
		err = c.checkpoint(ctx, in)
	}
	if err == nil && (len(victims) > 0 || c.report.Checkpoints > 0) {
		_, err = c.sweep(ctx)
	}
	if err == nil && settling {
		err = v.releaseParent(ctx)
	}
	return err
}

// restFor returns for how many times its working time compaction rests while commands arrive. It
// rests less as it falls behind, or a volume that is never idle would grow without bound.
func restFor(in *inventory) time.Duration {
	switch size, useful := spaceOf(in.candidates); {
	case size < 2*useful:
		return 4
	case size < 4*useful:
		return 2
	}
	return 0
}

// checkpoint moves the retained checkpoints past garbage, if that is worth their cost.
func (c *cycle) checkpoint(ctx context.Context, in *inventory) error {
	v, least := c.v, c.v.e.opt.Collection.MinBytes
	switch {
	case c.kind == cycleFull, c.kind == cycleIdle && in.holdsReleasedRoots(v.id), c.kind == cycleIdle && in.worthSettling(least):
		c.progress("checkpointing", 0, 0)
		if err := v.retireCheckpoints(ctx); err != nil {
			return err
		}
		c.report.Checkpoints += 2
	case c.kind == cycleBusy && in.waiting.bytes >= least && v.home.logTail().paysForCheckpoint():
		c.report.Checkpoints++
		return v.queueCheckpoint(ctx, func() bool { return v.home.logTail().paysForCheckpoint() })
	}
	return nil
}

// retireCheckpoints writes two checkpoints, so that the older ones and the log so far stop being
// roots. An empty relocation gives each a position of its own.
func (v *Volume) retireCheckpoints(ctx context.Context) error {
	for range 2 {
		if err := v.logRelocation(ctx, nil); err != nil {
			return err
		}
		if err := v.queueCheckpoint(ctx, func() bool { return true }); err != nil {
			return err
		}
	}
	return nil
}

// sweep surveys the bucket and deletes what is due. A pause of uploads repeats both, because the
// bucket may be another one afterwards.
func (c *cycle) sweep(ctx context.Context) (in *inventory, err error) {
	v := c.v
	c.progress("surveying", 0, 0)
	err = v.home.uploads.do(ctx, func(ctx context.Context) error {
		return v.outlet.surveys.do(ctx, func() (err error) {
			if in, err = c.takeInventory(ctx); err != nil {
				return err
			}
			uploaded := v.home.counters.uploaded.Load()
			if !c.DryRun && v.collectable() == nil {
				err = c.deleteDue(ctx, in)
			}
			if isBucketDamage(err) { // the dead objects wait for two new checkpoints
				v.log.Warn("a retained checkpoint does not read back; nothing is deleted until it is replaced", "err", err)
				in.waiting.bytes, in.dead, err = in.waiting.bytes+in.dead.bytes, amount{}, nil
				c.unsettled = true
			}
			if errors.Is(cmp.Or(err, c.failure), volumelog.ErrDeleteRefused) {
				in.usage.RetainedBytes += in.dead.bytes
			}
			if c.retention.KeepsDeleted {
				in.usage.Waiting = "the bucket keeps deleted objects, so automatic compaction is off: add a lifecycle rule that expires noncurrent versions"
			}
			c.live = in.usage.LiveBytes
			v.collection.measured.Store(&measurement{in.usage, uploaded})
			return err
		})
	})
	return in, err
}

func (c *cycle) takeInventory(ctx context.Context) (_ *inventory, err error) {
	v, in := c.v, new(inventory)
	if c.bucket == nil {
		s := v.Status()
		c.bucket = volumelog.NewCollectorFor(v.bucket(), v.id, s.Epoch, s.Generation, v.keys)
	}
	if v.home.writer.Load() == nil { // a full store has prevented the attach, which does this
		if err := v.inheritDamage(ctx, nil, false); err != nil {
			return nil, err
		}
	}
	if in.census, err = v.home.census(ctx); err != nil {
		return nil, err
	}
	if in.survey, err = c.bucket.Survey(ctx, in.at.Snapshots.All()); err != nil {
		return nil, err
	}
	full := v.e.opt.MaxObjectBytes
	var compressed []*volumelog.StoredObject // whose utilization only the header tells
	unlisted := maps.Clone(in.objects)
	for i := range in.survey.Objects {
		if o := &in.survey.Objects[i]; o.Role == volumelog.RoleData {
			delete(unlisted, o.Position)
			// The checkpoints imply this, unless a fault has made the map differ from them.
			o.Dead = o.Dead && in.objects[o.Position].extents == 0
			if live := in.objects[o.Position]; live.compressed && float64(live.bytes) < maxUtilization*float64(full) {
				compressed = append(compressed, o)
			}
		}
	}
	if err := c.bucket.ReadHeaders(ctx, compressed); err != nil {
		return nil, err
	}
	in.usage.MeasuredAt = time.Now()
	for i := range in.survey.Objects {
		o := &in.survey.Objects[i]
		in.account(o, c.bucket.PayloadBytes(o.Position), c.matures(o).After(in.usage.MeasuredAt))
	}
	v.home.objectBytes.Store(in.occupied)

	known := v.damage.state.Load().Objects
	damaged := func(p volumelog.Position) bool { return !known[volumelog.LogKey(v.id, p)].Position.IsZero() }
	in.candidates = slices.DeleteFunc(in.candidates, func(o candidate) bool {
		return damaged(o.position) || c.kind != cycleFull && v.isArchived(o.position)
	})
	maps.DeleteFunc(unlisted, func(p volumelog.Position, _ liveData) bool { return v.objectVolume(p.Epoch) != v.id || damaged(p) })
	if len(unlisted) > 0 && v.collectable() == nil { // the garbage may be all that is left of lost data
		if v.home.writer.Load() == nil {
			return nil, fmt.Errorf("%w: its map may be older than the bucket", ErrOpening)
		}
		_, err = v.findDamaged(ctx, slices.Collect(maps.Keys(unlisted)))
	}
	return in, err
}

// matures returns when an object reaches the bucket's minimum age.
func (c *cycle) matures(o *volumelog.StoredObject) time.Time {
	if c.retention.MinAge <= 0 {
		return time.Time{} // whatever the store's clock says
	}
	return o.Modified.Add(c.retention.MinAge)
}

// deleteDue deletes the objects that have been dead for the grace period, and schedules the rest.
func (c *cycle) deleteDue(ctx context.Context, in *inventory) error {
	now, before := time.Now(), c.dying
	c.dying, c.nextDelete, c.nextMature = map[string]dying{}, time.Time{}, time.Time{}
	var done, total int64
	due := func(o *volumelog.StoredObject) bool {
		d := before[o.Key]
		d = dying{cmp.Or(d.since, now), cmp.Or(c.Grace, d.grace, c.v.e.opt.Collection.Grace)}
		c.dying[o.Key] = d
		if end := d.since.Add(d.grace); end.After(now) {
			c.nextDelete = earliest(c.nextDelete, end.Add(d.grace/8)) // late, to delete in batches
			return false
		}
		if c.matures(o).After(in.usage.MeasuredAt) {
			return false
		}
		total += o.Size
		return true
	}
	if in.usage.RetainedBytes > 0 {
		c.nextMature = now.Add(c.retention.MinAge / 8)
	}
	return c.bucket.Delete(ctx, in.survey, due, func(o *volumelog.StoredObject) {
		delete(c.dying, o.Key)
		c.report.DeletedObjects++
		c.report.DeletedBytes += o.Size
		c.v.home.counters.deleted.Add(o.Size)
		in.dead.bytes -= o.Size
		in.usage.StoredBytes -= o.Size
		in.usage.ReclaimableBytes -= o.Size
		done += o.Size
		c.progress("deleting", done, total)
	})
}

// earliest returns the earlier of two times, where zero means never.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
