package gc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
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
	*job
	kind cycleKind
	Request
	retention Retention
	report    Report

	// Of a rescue.
	requested   bool  // by Collect
	unfinished  bool  // it has made enough room for an ordinary cycle to do the rest
	freedBefore int64 // Counters.Freed when it began
}

func (y *cycle) progress(phase string, done, total int64) {
	if y.Progress != nil {
		y.Progress(phase, done, total)
	}
}

func (y *cycle) readRetention(ctx context.Context) {
	if f := y.c.opt.Retention; f != nil {
		y.retention = f(ctx)
	}
}

func (y *cycle) run(ctx context.Context) error {
	c := y.c
	y.readRetention(ctx)
	settling := y.kind >= cycleIdle && !y.DryRun && c.collectable() == nil
	if settling {
		release := c.releaseDeleted
		if y.kind == cycleFull {
			release = c.ReleaseClones
		}
		if err := release(ctx); err != nil {
			return err
		}
	}
	in, err := y.sweep(ctx)
	if err != nil || y.kind == cycleDelete || !y.DryRun && c.collectable() != nil {
		return err
	}
	var victims []candidate
	if y.kind == cycleFull || !y.retention.KeepsDeleted {
		victims = y.affordable(in, in.victims(y.kind, c.opt.MinBytes, c.env.MaxObjectBytes))
	}
	y.report.CompactedObjects += int64(len(victims))
	in.compacted(victims)
	if y.DryRun {
		y.report.RelocatedBytes = liveBytesOf(victims)
		y.report.DeletedObjects, y.report.DeletedBytes = in.dead.objects+in.waiting.objects, in.dead.bytes+in.waiting.bytes
		return nil
	}
	err = y.compact(ctx, in, victims)
	if err == nil {
		err = c.collectable() // compaction may have found damage
	}
	if err == nil {
		err = y.checkpoint(ctx, in)
	}
	if err == nil && (len(victims) > 0 || y.report.Checkpoints > 0) {
		_, err = y.sweep(ctx)
	}
	if err == nil && settling {
		err = c.releaseParent(ctx)
	}
	return err
}

// checkpoint moves the retained checkpoints past garbage, if that is worth their cost.
func (y *cycle) checkpoint(ctx context.Context, in *inventory) error {
	c, least := y.c, y.c.opt.MinBytes
	switch {
	case y.kind == cycleFull, y.kind == cycleIdle && in.holdsReleasedRoots(c.env.ID), y.kind == cycleIdle && in.worthSettling(least):
		y.progress("checkpointing", 0, 0)
		if err := c.retireCheckpoints(ctx); err != nil {
			return err
		}
		y.report.Checkpoints += 2
	case y.kind == cycleBusy && in.waiting.bytes >= least && c.home.Tail().PaysForCheckpoint():
		y.report.Checkpoints++
		return c.home.QueueCheckpoint(ctx, func() bool { return c.home.Tail().PaysForCheckpoint() })
	}
	return nil
}

// retireCheckpoints writes two checkpoints, so that the older ones and the log so far stop being
// roots. An empty relocation gives each a position of its own.
func (c *Collector) retireCheckpoints(ctx context.Context) error {
	for range 2 {
		if err := c.logRelocation(ctx, nil); err != nil {
			return err
		}
		if err := c.home.QueueCheckpoint(ctx, func() bool { return true }); err != nil {
			return err
		}
	}
	return nil
}

// sweep surveys the bucket and deletes what is due. A pause of uploads repeats both, because the
// bucket may be another one afterwards.
func (y *cycle) sweep(ctx context.Context) (in *inventory, err error) {
	c := y.c
	y.progress("surveying", 0, 0)
	err = c.home.Uploads.Do(ctx, func(ctx context.Context) error {
		return c.slots.Surveys.Do(ctx, func() (err error) {
			if in, err = y.takeInventory(ctx); err != nil {
				return err
			}
			uploaded := c.home.Counters.Uploaded.Load()
			if !y.DryRun && c.collectable() == nil {
				err = y.deleteDue(ctx, in)
			}
			if home.IsDamage(err) { // the dead objects wait for two new checkpoints
				c.env.Log.Warn("a retained checkpoint does not read back; nothing is deleted until it is replaced", "err", err)
				in.waiting.bytes, in.dead, err = in.waiting.bytes+in.dead.bytes, amount{}, nil
				y.unsettled = true
			}
			if errors.Is(cmp.Or(err, y.failure), volumelog.ErrDeleteRefused) {
				in.usage.RetainedBytes += in.dead.bytes
			}
			if y.retention.KeepsDeleted {
				in.usage.Waiting = "the bucket keeps deleted objects, so automatic compaction is off: add a lifecycle rule that expires noncurrent versions"
			}
			y.live = in.usage.LiveBytes
			c.measured.Store(&measurement{in.usage, uploaded})
			return err
		})
	})
	return in, err
}

func (y *cycle) takeInventory(ctx context.Context) (_ *inventory, err error) {
	c, in := y.c, new(inventory)
	if y.bucket == nil {
		s := c.host.Ownership()
		y.bucket = volumelog.NewCollectorFor(c.home.Bucket, c.env.ID, s.Epoch, s.Generation, c.home.Keys)
	}
	if c.home.Writer() == nil { // a full store has prevented the attach, which does this
		if err := c.integrity.Inherit(ctx, nil, false); err != nil {
			return nil, err
		}
	}
	if in.Census, err = c.home.Census(ctx); err != nil {
		return nil, err
	}
	if in.survey, err = y.bucket.Survey(ctx, in.At.Snapshots.All()); err != nil {
		return nil, err
	}
	full := c.env.MaxObjectBytes
	var compressed []*volumelog.StoredObject // whose utilization only the header tells
	unlisted := maps.Clone(in.Objects)
	for i := range in.survey.Objects {
		if o := &in.survey.Objects[i]; o.Role == volumelog.RoleData {
			delete(unlisted, o.Position)
			// The checkpoints imply this, unless a fault has made the map differ from them.
			o.Dead = o.Dead && in.Objects[o.Position].Extents == 0
			if live := in.Objects[o.Position]; live.Compressed && float64(live.Bytes) < maxUtilization*float64(full) {
				compressed = append(compressed, o)
			}
		}
	}
	if err := y.bucket.ReadHeaders(ctx, compressed); err != nil {
		return nil, err
	}
	in.usage.MeasuredAt, in.lasting = time.Now(), lastingUpTo(in.At.Snapshots)
	for i := range in.survey.Objects {
		o := &in.survey.Objects[i]
		in.account(o, y.bucket.PayloadBytes(o.Position), y.matures(o).After(in.usage.MeasuredAt))
	}
	c.home.ObjectBytes.Store(in.occupied)

	known := c.integrity.Damage().Objects
	damaged := func(p volumelog.Position) bool { return !known[volumelog.LogKey(c.env.ID, p)].Position.IsZero() }
	in.candidates = slices.DeleteFunc(in.candidates, func(o candidate) bool {
		return damaged(o.position) || y.kind != cycleFull && c.isArchived(o.position)
	})
	maps.DeleteFunc(unlisted, func(p volumelog.Position, _ home.LiveData) bool {
		return c.home.ObjectVolume(p.Epoch) != c.env.ID || damaged(p)
	})
	if len(unlisted) > 0 && c.collectable() == nil { // the garbage may be all that is left of lost data
		if c.home.Writer() == nil {
			return nil, fmt.Errorf("%w: its map may be older than the bucket", work.ErrOpening)
		}
		_, err = c.integrity.FindDamaged(ctx, slices.Collect(maps.Keys(unlisted)))
	}
	return in, err
}

// matures returns when an object reaches the bucket's minimum age.
func (y *cycle) matures(o *volumelog.StoredObject) time.Time {
	if y.retention.MinAge <= 0 {
		return time.Time{} // whatever the store's clock says
	}
	return o.Modified.Add(y.retention.MinAge)
}

// deleteDue deletes the objects that have been dead for the grace period, and schedules the rest.
func (y *cycle) deleteDue(ctx context.Context, in *inventory) error {
	now, before := time.Now(), y.dying
	y.dying, y.nextDelete, y.nextMature = map[string]dying{}, time.Time{}, time.Time{}
	var done, total int64
	due := func(o *volumelog.StoredObject) bool {
		d := before[o.Key]
		d = dying{cmp.Or(d.since, now), cmp.Or(y.Grace, d.grace, y.c.opt.Grace)}
		y.dying[o.Key] = d
		if end := d.since.Add(d.grace); end.After(now) {
			y.nextDelete = earliest(y.nextDelete, end.Add(d.grace/8)) // late, to delete in batches
			return false
		}
		if y.matures(o).After(in.usage.MeasuredAt) {
			return false
		}
		total += o.Size
		return true
	}
	if in.usage.RetainedBytes > 0 {
		y.nextMature = now.Add(y.retention.MinAge / 8)
	}
	return y.bucket.Delete(ctx, in.survey, due, func(o *volumelog.StoredObject) {
		delete(y.dying, o.Key)
		y.report.DeletedObjects++
		y.report.DeletedBytes += o.Size
		y.c.home.Counters.Deleted.Add(o.Size)
		in.dead.bytes -= o.Size
		in.usage.StoredBytes -= o.Size
		in.usage.ReclaimableBytes -= o.Size
		done += o.Size
		y.progress("deleting", done, total)
	})
}

// earliest returns the earlier of two times, where zero means never.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
