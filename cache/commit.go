package cache

import (
	"fmt"
	"time"

	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/journal"
)

// The journal calls these two, one at a time, batch after batch.

// Synced is called when the batch is durable: it becomes readable, destage may have it, and who
// waits for `local` is answered.
func (e *Engine) Synced(batch []*journal.Entry) {
	now := time.Now()
	for len(batch) > 0 {
		o, ok := batch[0].User.(*op)
		if !ok {
			batch[0].User.(ownNote) <- nil
			batch = batch[1:]
			continue
		}
		if o.note != nil && o.note.Standing != nil {
			o.v.resetHistory(o.note.Standing)
			o.v.stood(o, now)
			batch = batch[1:]
			continue
		}
		n := 1
		for n < len(batch) && isOf(o.v, batch[n]) {
			n++
		}
		o.v.synced(batch[:n], now)
		batch = batch[n:]
	}
}

func isOf(v *Volume, en *journal.Entry) bool {
	o, ok := en.User.(*op)
	return ok && o.v == v && (o.note == nil || o.note.Standing == nil)
}

// synced takes records that follow each other in the journal.
func (v *Volume) synced(run []*journal.Entry, now time.Time) {
	last, recs, writes := LSN(0), v.e.synced[:0], int64(0)
	v.mu.Lock()
	for _, en := range run {
		o, rec := en.User.(*op), &en.Record
		if rec.Kind == journal.KindFence {
			v.fences = v.fences.with(standaloneFence(rec))
			continue // not a write
		}
		last, recs = LSN(rec.LSN), append(recs, queued(rec, en.Loc, o.note, o.charge, now))
		if rec.Kind != journal.KindNote {
			writes++
		}
		if v.replicated {
			v.history.add(rec)
		} else {
			v.unsynced.pop(last)
		}
		if rec.Kind == journal.KindNote {
			v.noted(o.note, rec)
			v.snaps.journaledLocked(o.note.Snapshots, last)
		} else { // in the place of what is in memory only, as far as nothing newer is there
			v.dirty.Insert(destage.ExtentOf(rec, en.Loc, v.cfg.BlockSize))
		}
	}
	if last > 0 {
		v.local.advance(last, now) // who hears of it finds it readable: the lock is still held
	}
	v.mu.Unlock()
	v.segs.add(run)
	v.destage.Add(recs)
	if v.replicated && last > 0 && v.follower.behind(LSN(recs[0].LSN-1)) {
		v.destage.Wake() // the bucket had these records first, so the home map has waited for them
	}
	v.env.Activity.Add(writes)
	clear(recs)
	v.e.synced = recs
	mark := run[len(run)-1].User.(*op).mark
	if v.replicated {
		v.inFlight.arrived(mark)
	}
	if last > 0 {
		v.contractReached()
	}
	var large, ahead int64
	for _, en := range run {
		o := en.User.(*op)
		if o.mem != nil {
			o.mem.leave()
		}
		large, ahead = large+o.large, ahead+o.ahead
		o.journaled(nil, now)
		o.leave()
	}
	v.e.giveShared(large, ahead)
	if v.replicated {
		v.rep.Synced(mark)
	}
}

// noted takes in what a note among the records says. The caller holds mu.
func (v *Volume) noted(n *note, rec *journal.Record) {
	if n.Size > 0 {
		v.grow(n.Size)
	}
	if b := n.Begin; b.isEnd() {
		v.endedEpoch = rec.Epoch
	} else if b != nil {
		v.epoch, v.generation, v.lastOwner = max(v.epoch, rec.Epoch), b.Generation, b.Node
		v.fences = v.fences.with(b.fence(rec))
		v.lost.Store(b.Lost)
	}
	if n.Reported {
		v.lost.Store(false)
	}
}

// Failed is called when the device refused the batch: nothing of it is acknowledged, and the
// node serves none of its volumes any more. Whether the records are there after a restart is unknown.
func (e *Engine) Failed(batch []*journal.Entry, cause error) {
	err := fmt.Errorf("%w: %w: repair or replace the device, then restart", ErrJournal, cause)
	for _, v := range e.all() {
		v.stop(StateFailed, err)
	}
	for _, en := range batch {
		o, ok := en.User.(*op)
		if !ok {
			en.User.(ownNote) <- err
			continue
		}
		if en.Record.Kind != journal.KindFence && !o.v.replicated {
			o.v.mu.Lock()
			o.v.unsynced.pop(LSN(en.Record.LSN))
			o.v.mu.Unlock()
		}
		if o.mem != nil {
			o.mem.leave()
		}
		e.giveShared(o.large, o.ahead)
		o.journaled(err, time.Now())
		o.leave()
	}
}

// grow publishes a new size.
func (v *Volume) grow(size int64) {
	v.tier.Grow(size)
	for {
		now := v.size.Load()
		if size <= now || v.size.CompareAndSwap(now, size) {
			return
		}
	}
}
