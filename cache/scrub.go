package cache

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// ScrubOptions configures the background check of each volume's bucket.
type ScrubOptions struct {
	// Interval is the time between passes, which check that all needed objects exist. 0: no scrub.
	Interval time.Duration
	// ReadPeriod is the time in which the passes together read all data once. 0: they read none.
	ReadPeriod time.Duration
}

// scrubRest is the pause after reading an object, as a multiple of the time that the read took.
const scrubRest = 4

// Scrubbed returns when this node last finished a scrub pass, or the zero time.
func (v *Volume) Scrubbed() time.Time {
	if at := v.scrubbed.Load(); at != nil {
		return *at
	}
	return time.Time{}
}

// scrub runs passes on the owner until ctx ends. Their times and numbers follow from the wall clock
// and the UUID, so volumes are spread out and restarts and failovers keep the schedule.
func (v *Volume) scrub(ctx context.Context) {
	interval := v.e.opt.Scrub.Interval
	if interval <= 0 {
		return
	}
	phase := time.Duration(binary.BigEndian.Uint64(v.id[8:]) % uint64(interval))
	clock := func() time.Duration { return time.Duration(time.Now().UnixNano()) + phase }
	for pass := uint64(clock() / interval); backoff.Sleep(ctx, interval-clock()%interval) == nil; pass++ {
		for retry := backoff.New(interval/100, interval); v.over() == nil; {
			err := v.scrubPass(ctx, pass)
			if err == nil {
				v.scrubbed.Store(new(time.Now()))
				break
			}
			if ctx.Err() == nil {
				v.log.Warn("scrub failed; will retry", "err", err)
			}
			if retry.Wait(ctx) != nil {
				return
			}
		}
	}
}

func (v *Volume) scrubPass(ctx context.Context, pass uint64) error {
	if err := v.awaitAttached(ctx); err != nil {
		return err
	}
	if err := v.CheckOwner(ctx); err != nil && !isUnreadable(err) {
		return err
	}
	live, err := v.liveObjects(ctx)
	if err != nil {
		return err
	}
	for read := range v.e.scrubReads.Range {
		if read.(scrubRead).pass+2 < pass {
			v.e.scrubReads.Delete(read)
		}
	}
	inventory := &volumelog.Inventory{Bucket: v.bucket()}
	if err := v.RepairRecords(ctx); err != nil {
		return err
	}
	var suspects []volumelog.Position // collection may have deleted them meanwhile
	good := map[volumelog.Position]bool{}
	check := func(p volumelog.Position) (ok bool, err error) {
		if !good[p] {
			good[p], err = v.scrubObject(ctx, inventory, p, pass)
		}
		return good[p], err
	}
	for p := range live {
		if ok, err := check(p); err != nil {
			return err
		} else if !ok {
			suspects = append(suspects, p)
		}
	}
	if err := v.recordAndRepair(ctx, suspects); err != nil {
		return err
	}
	v.Sweep()
	_, err = v.verifySnapshots(ctx, false, check)
	return err
}

// scrubObject reads an object if it is not listed, or belongs to this pass's share of the data.
func (v *Volume) scrubObject(ctx context.Context, inventory *volumelog.Inventory, p volumelog.Position, pass uint64) (ok bool, err error) {
	o := v.e.opt.Scrub
	shares := uint64(max(1, o.ReadPeriod/o.Interval))
	due := o.ReadPeriod > 0 && (p.Epoch+p.Seq)%shares == pass%shares
	id := v.objectVolume(p.Epoch)
	listed, err := inventory.HasData(ctx, id, p)
	if err != nil || listed && !due {
		return listed, err
	}
	entry, _ := v.e.scrubReads.LoadOrStore(scrubRead{v.bucket().URL(), volumelog.LogKey(id, p), pass}, &sharedRead{turn: make(chan struct{}, 1)})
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
	if read.intact, err = v.intact(ctx, p); read.intact {
		err = backoff.Sleep(ctx, scrubRest*time.Since(began))
	} else if errors.Is(err, objectstore.ErrArchived) {
		v.log.Warn("the scrub skips an archived object", "key", volumelog.LogKey(id, p))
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
func (v *Volume) recordAndRepair(ctx context.Context, suspects []volumelog.Position) error {
	if err := v.inWatcher(ctx, func(ctx context.Context) error {
		if _, err := v.findDamaged(ctx, suspects); err != nil {
			return err
		}
		return cmp.Or(v.verifyLog(ctx), v.recheckDamage(ctx))
	}); err != nil {
		return err
	}
	bytes, err := v.Repair(ctx)
	if bytes > 0 {
		v.event("warning", "bucket_repaired", fmt.Sprintf("the scrub rewrote %d bytes of damaged objects", bytes))
	}
	if errors.Is(err, ErrCollectionWaiting) {
		return nil
	}
	return err
}
