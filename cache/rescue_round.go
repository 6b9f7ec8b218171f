package cache

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/objectstore/reserve"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// rescuePlan is one round of a rescue: some objects, and then two checkpoints. The zero plan writes
// only the checkpoints. At most one field is set.
type rescuePlan struct {
	table   *volumelog.SnapshotTable // to store ahead of the records that make it
	records int                      // to upload as one object; the last is a discard
	victims []candidate              // to compact, least live data first
}

// backlog is the committed part of the destage queue, as a rescue sees it.
type backlog struct {
	// recs ends before the first edit that needs an object of its own.
	recs []pending
	// table is the home map's table after the deletions and unpins in the queue, or nil if they
	// change nothing. Once it is stored, these edits are no-ops.
	table *volumelog.SnapshotTable
}

func (v *Volume) backlog() backlog {
	d, stored, committed := &v.destage, v.home.position().Snapshots, LSN(math.MaxUint64)
	if v.replicated {
		committed = v.quorum.get().LSN
	}
	d.mu.Lock()
	recs := d.queue.copy(0, d.queue.len())
	d.mu.Unlock()
	recs = slices.DeleteFunc(recs, func(p pending) bool { return LSN(p.rec.LSN) > committed })

	table, used, deleted := stored, map[uuid.UUID]bool{}, map[uuid.UUID]bool{}
	for _, p := range recs {
		switch e := p.note.tableEdit(); {
		case e == nil:
		case e.Op == volumelog.EditPin, e.Op == volumelog.EditRollback:
			used[e.Snapshot] = true
		case e.Op == volumelog.EditUnpin, e.Op == volumelog.EditDelete && !used[e.Snapshot]:
			deleted[e.Snapshot] = true
			table, _ = table.Apply(*e, p.rec.LSN) // a refused edit is a no-op
		}
	}
	if end := slices.IndexFunc(recs, func(p pending) bool {
		e := p.note.tableEdit()
		return e != nil && e.Op != volumelog.EditUnpin && e.Op != volumelog.EditDelete && (e.Op != volumelog.EditCreate || !deleted[e.New.ID])
	}); end >= 0 {
		recs = recs[:end]
	}
	if len(table.All()) == len(stored.All()) && len(table.Pins()) == len(stored.Pins()) &&
		!slices.ContainsFunc(stored.All(), func(s volumelog.Snapshot) bool { return deleted[s.ID] && !s.Deleted }) {
		table = nil
	}
	return backlog{recs, table}
}

// lastFreeing returns the LSN of the last queued record that may free space, or 0.
func (d *destager) lastFreeing() LSN {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := d.queue.len() - 1; i >= 0; i-- {
		p := d.queue.at(i)
		if e := p.note.tableEdit(); p.rec.Kind == journal.KindZero || e != nil && (e.Op == volumelog.EditDelete || e.Op == volumelog.EditUnpin) {
			return LSN(p.rec.LSN)
		}
	}
	return 0
}

// planRescue returns the round that frees space with the least upload, or nil if there is none.
func (c *cycle) planRescue(ctx context.Context, in *inventory) (*rescuePlan, error) {
	v, least := c.v, c.v.e.opt.Collection.MinBytes
	b := v.backlog()
	if b.table != nil {
		return &rescuePlan{table: b.table}, nil
	}
	if in.waiting.bytes >= least || in.holdsReleasedRoots(v.id) && c.report.Checkpoints == 0 {
		return &rescuePlan{}, nil
	}
	if table, err := v.withoutReleasedPins(ctx, in.at.Snapshots); table != nil || err != nil {
		return &rescuePlan{table: table}, err
	}
	records, payload, err := v.throughDiscard(b.recs)
	if err != nil {
		return nil, err
	}
	victims := slices.DeleteFunc(slices.Clone(in.candidates), func(o candidate) bool {
		return float64(o.size-o.garbage()) >= maxUtilization*float64(o.size)
	})
	slices.SortFunc(victims, func(a, b candidate) int { return cmp.Compare(a.useful, b.useful) })
	size, useful := spaceOf(victims)
	compacts := len(victims) > 0 && int64(size-useful) >= least && (len(b.recs) > 0 || v.destage.isIdle())
	switch {
	case records > 0 && (!compacts || payload <= victims[0].useful):
		return &rescuePlan{records: records}, nil
	case compacts:
		return &rescuePlan{victims: victims}, nil
	}
	return nil, nil
}

// withoutReleasedPins returns t without the pins that only keep deleted snapshots for clones that
// are gone, or nil if it has none.
func (v *Volume) withoutReleasedPins(ctx context.Context, t *volumelog.SnapshotTable) (*volumelog.SnapshotTable, error) {
	deleted := slices.DeleteFunc(slices.Clone(t.All()), func(s volumelog.Snapshot) bool { return !s.Deleted })
	released, err := v.releasedPins(reserve.Use(ctx, reserve.PurgeBytes), (&volumelog.SnapshotTable{Snapshots: deleted}).Pins())
	if len(released) == 0 {
		return nil, err
	}
	return t.Apply(unpinEdit(released), 0)
}

// throughDiscard finds the most useful run of records that ends with a discard of uploaded data,
// and that fits into one object once its later records have overwritten the earlier ones.
func (v *Volume) throughDiscard(recs []pending) (records int, payload int64, err error) {
	for len(recs) > 0 && recs[len(recs)-1].rec.Kind != journal.KindZero {
		recs = recs[:len(recs)-1]
	}
	m, block := extent.NewMap(), int32(v.attributes(0).BlockSize)
	most, gain := v.e.opt.MaxObjectBytes, int64(math.MinInt64)
	var bytes, freed int64 // freed counts up to most, so that a smaller upload wins among large gains
	var extents int
	var found []extent.Extent
	count := func(x extent.Extent, sign int) { // with its neighbours, which it may split
		from := max(x.Start, 1) - 1
		found = m.Lookup(from, min(x.End()+1, extent.MaxSectors)-from, found[:0])
		for i := range found {
			bytes, extents = bytes+int64(sign*payloadOf(&found[i])), extents+sign
		}
	}
	for i, p := range recs {
		if p.rec.Kind != journal.KindData && p.rec.Kind != journal.KindZero && p.rec.Kind != journal.KindSame {
			continue
		}
		x := v.extentOf(p.rec, p.loc, block)
		count(x, -1)
		m.Insert(x)
		count(x, 1)
		if x.Kind != extent.Zero {
			continue
		}
		for at := x.Start; at < x.End() && freed < most; at += mappedMax / sectorBytes {
			if found, err = v.home.Lookup(at, min(x.End()-at, mappedMax/sectorBytes), found[:0]); err != nil {
				return 0, 0, err
			}
			for i := range found {
				freed = min(freed+int64(payloadOf(&found[i])), most)
			}
		}
		if freed > 0 && bytes <= most && extents <= maxObjectRecords && freed-bytes >= gain {
			records, payload, gain = i+1, bytes, freed-bytes
		}
	}
	return records, payload, nil
}

// runRound carries out a plan while destage is stopped. room is what the rescue has freed so far.
func (c *cycle) runRound(ctx context.Context, in *inventory, plan *rescuePlan, room int64) error {
	v := c.v
	metadata := reserve.Use(ctx, reserve.PurgeBytes)
	data := reserve.Use(ctx, reserve.PurgeBytes+2*in.extents*checkpointEntryBytes+16*volumelog.HeaderBlock)
	var err error
	switch {
	case plan.records > 0:
		err = v.putAhead(data, plan.records, nil, nil)
	case plan.victims != nil:
		err = c.carryVictims(data, plan.victims, room+reserve.MinBytes/2)
	}
	c.progress("checkpointing", 0, 0)
	for table, i := plan.table, 0; err == nil && i < 2; table, i = nil, i+1 {
		if err = v.putAhead(metadata, 0, table, nil); err == nil { // gives the checkpoint a position of its own
			err = v.queueCheckpoint(metadata, func() bool { return true })
		}
		if err == nil {
			c.report.Checkpoints++
		}
	}
	return err
}

// carryVictims rewrites the live data of the first victim, and of as many more as fit into room.
//
// A relocation needs an LSN of its own, and the next one belongs to the backlog. So each object
// holds the next record, and the live data as if that record had written it again.
func (c *cycle) carryVictims(ctx context.Context, victims []candidate, room int64) error {
	v, live, extents := c.v, map[volumelog.Position]bool{}, 0
	room, most := min(room, roundObjects*v.e.opt.MaxObjectBytes), v.e.opt.MaxObjectBytes
	if b := v.backlog(); len(b.recs) > 0 { // the records take their share of each object
		room -= room * min(int64(b.recs[0].rec.PayloadBytes), most/2) / most
	}
	for _, o := range victims {
		if room, extents = room-o.useful, extents+o.extents; len(live) > 0 && (room < 0 || extents > roundExtents) {
			break
		}
		live[o.position] = true
	}
	var list []extent.Extent
	if _, err := v.home.walk(ctx, func(x extent.Extent) {
		if live[objectOf(&x)] {
			list = append(list, x)
		}
	}); err != nil {
		return err
	}
	c.report.CompactedObjects += int64(len(live))
	for len(list) > 0 {
		if v.destage.isIdle() {
			if err := v.logNote(ctx, note{Relocate: true}); err != nil {
				return err
			}
		}
		b := v.backlog()
		if len(b.recs) == 0 {
			return nil
		}
		next, batch := b.recs[0].rec, extent.NewMap()
		for n, bytes := 0, min(int64(next.PayloadBytes), most/2); len(list) > 0 && n < maxObjectRecords/2; n, list = n+1, list[1:] {
			if bytes += int64(payloadOf(&list[0])); n > 0 && bytes > most {
				break
			}
			current, err := v.home.Lookup(list[0].Start, list[0].Sectors, nil) // earlier records have overwritten some
			if err != nil {
				return err
			}
			for _, x := range current {
				if live[objectOf(&x)] {
					batch.Insert(x)
				}
			}
		}
		if next.Kind != journal.KindNote {
			batch.RemoveUpTo(next.Offset/sectorBytes, next.Length/sectorBytes, math.MaxUint64)
		}
		carried, err := (&relocator{v: v}).read(ctx, slices.Collect(batch.Walk()))
		if err == nil {
			err = v.putAhead(ctx, 1, b.table, carried)
		}
		if err != nil {
			return err
		}
		c.report.RelocatedBytes += int64(len(carried.data))
		v.home.counters.relocated.Add(int64(len(carried.data)))
		c.progress("compacting", c.report.RelocatedBytes, 0)
		v.refill() // the cache has the data under its old LSNs
	}
	return nil
}

// putAhead stores the log's next object while destage is stopped. It holds the first records of the
// queue, which may be none, the table if that is not nil, and the carried data. It makes one attempt.
func (v *Volume) putAhead(ctx context.Context, records int, table *volumelog.SnapshotTable, carried *relocation) error {
	d := &v.destage
	d.mu.Lock()
	recs := d.takeLocked(records)
	d.mu.Unlock()
	f := d.newFlight(recs)
	f.table, f.carried = table, cmp.Or(carried, &relocation{})
	if err := v.home.uploads.do(ctx, func(ctx context.Context) error { return v.put(ctx, f, true) }); err != nil {
		return cmp.Or(v.hopeless(err), err)
	}
	return v.destage.shortage.interrupt(ctx, func(ctx context.Context) error {
		if v.landed(ctx, f); !v.logAtRest() {
			return cmp.Or(ctx.Err(), v.over(), ErrBusy)
		}
		return nil
	})
}

// appendAs appends the data to an object as part of the write with the given LSN. r may be nil.
func (r *relocation) appendAs(b *builder, lsn uint64) (err error) {
	if r == nil {
		return nil
	}
	data := r.data
	for _, x := range r.extents {
		n := payloadOf(&x)
		if x.Kind == extent.Same {
			err = b.Same(lsn, x.Start*sectorBytes, x.Sectors*sectorBytes, data[:n])
		} else {
			err = b.AppendData(lsn, x.Start*sectorBytes, data[:n])
		}
		if err != nil {
			return err
		}
		data = data[n:]
	}
	return nil
}
