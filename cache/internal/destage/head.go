package destage

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/reserve"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// A rescue writes at the head of the log, ahead of the queue. It calls Hold, then OpenHead until
// HeadReady, then PutAhead, and at last Release. These calls must not overlap.

// Hold stops the loop, also in later epochs, until Release.
func (d *Destager) Hold() { d.uploading.Pause() }

// Release ends a Hold.
func (d *Destager) Release() {
	if d.Idle() && d.settingsStored() { // no upload is left that would end the failure
		d.succeeded()
	}
	d.uploading.Resume()
}

// ErrRenewing means that the volume is starting a new epoch, in which the caller should go on.
var ErrRenewing = fmt.Errorf("the volume is starting a new epoch: %w", work.ErrBusy)

// HeadReady reports whether PutAhead may be called.
func (d *Destager) HeadReady() bool {
	return d.home.Writer() != nil && d.atRest() && d.settingsStored()
}

// OpenHead opens the epoch and stores the settings, in room from the bucket's reserve. If the
// epoch has used a sequence number for an object that is not stored, it returns ErrRenewing.
func (d *Destager) OpenHead(ctx context.Context) error {
	if !d.atRest() {
		d.host.RenewEpoch()
		_ = backoff.Sleep(ctx, d.env.CommandWait) // ctx ends with the epoch
		return ErrRenewing
	}
	return d.home.Uploads.Do(reserve.Use(ctx, reserve.PurgeBytes), func(ctx context.Context) error {
		if d.home.Writer() == nil {
			if err := d.host.Attach(ctx); err != nil {
				return cmp.Or(d.host.Fatal(ctx, err), err)
			}
			d.opened()
		}
		if d.settingsStored() {
			return nil
		}
		return d.storeSettings(ctx)
	})
}

// atRest reports whether every sequence number that the epoch has used is in the home map. Any
// other cannot be reused, because its PUT may still complete. The caller is destage, or has stopped it.
func (d *Destager) atRest() bool {
	w, at := d.home.Writer(), d.home.At()
	d.mu.Lock()
	defer d.mu.Unlock()
	return w == nil || d.sent == 0 && at.Position == volumelog.Position{Epoch: w.Epoch(), Seq: d.nextSeq}
}

// PutAhead stores the log's next object while destage is stopped. It holds the first records of the
// queue, which may be none, the table if that is not nil, and the carried data. It makes one attempt.
func (d *Destager) PutAhead(ctx context.Context, records int, table *volumelog.SnapshotTable, carried *Relocation) error {
	d.mu.Lock()
	recs := d.takeLocked(records)
	d.mu.Unlock()
	f := d.newFlight(recs)
	f.table, f.carried = table, cmp.Or(carried, &Relocation{})
	if err := d.home.Uploads.Do(ctx, func(ctx context.Context) error { return d.put(ctx, f, true) }); err != nil {
		return cmp.Or(d.host.Fatal(ctx, err), err)
	}
	return d.Shortage.Interrupt(ctx, func(ctx context.Context) error {
		if d.landed(ctx, f); !d.atRest() {
			return cmp.Or(ctx.Err(), d.env.Stopped(), work.ErrBusy)
		}
		return nil
	})
}

// Backlog is the committed part of the destage queue, as a rescue sees it.
type Backlog struct {
	// Records ends before the first edit that needs an object of its own.
	Records []Record
	// Table is the home map's table after the deletions and unpins in the queue, or nil if they
	// change nothing. Once it is stored, these edits are no-ops.
	Table *volumelog.SnapshotTable
	// Holds is the same for the changes of holds. Until it is stored, Records ends before them.
	Holds *volumelog.SnapshotTable
}

// Backlog returns the queue up to the committed LSN.
func (d *Destager) Backlog(committed uint64) Backlog {
	stored := d.home.At().Snapshots
	d.mu.Lock()
	recs := d.queue.copy(0, d.queue.len())
	d.mu.Unlock()
	recs = slices.DeleteFunc(recs, func(p Record) bool { return p.LSN > committed })

	table, holds, used, deleted := stored, stored, map[uuid.UUID]bool{}, map[uuid.UUID]bool{}
	for _, p := range recs {
		switch e := p.Edit(); {
		case e == nil:
		case e.Op == volumelog.EditHolds:
			holds, _ = holds.Apply(*e, p.LSN) // it always applies
		case e.Op == volumelog.EditPin, e.Op == volumelog.EditRollback:
			used[e.Snapshot] = true
		case e.Op == volumelog.EditUnpin, e.Op == volumelog.EditDelete && !used[e.Snapshot]:
			deleted[e.Snapshot] = true
			table, _ = table.Apply(*e, p.LSN) // a refused edit is a no-op
		}
	}
	if holds.Value().Holds == stored.Value().Holds && slices.Equal(holds.Retained(), stored.Retained()) {
		holds = nil
	}
	if end := slices.IndexFunc(recs, func(p Record) bool {
		e := p.Edit()
		if e != nil && e.Op == volumelog.EditHolds {
			return holds != nil
		}
		return e != nil && e.Op != volumelog.EditUnpin && e.Op != volumelog.EditDelete && (e.Op != volumelog.EditCreate || !deleted[e.New.ID])
	}); end >= 0 {
		recs = recs[:end]
	}
	if len(table.All()) == len(stored.All()) && len(table.Pins()) == len(stored.Pins()) &&
		!slices.ContainsFunc(stored.All(), func(s volumelog.Snapshot) bool { return deleted[s.ID] && !s.Deleted }) {
		table = nil
	}
	return Backlog{recs, table, holds}
}

// LastFreeing returns the LSN of the last queued record that may free space, or 0.
func (d *Destager) LastFreeing() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.freeing
}
