package gc

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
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

// planRescue returns the round that frees space with the least upload, or nil if there is none.
func (y *cycle) planRescue(ctx context.Context, in *inventory) (*rescuePlan, error) {
	c, least := y.c, y.c.opt.MinBytes
	b := c.backlog()
	if b.Table != nil {
		return &rescuePlan{table: b.Table}, nil
	}
	if in.waiting.bytes >= least || (in.releasedRoots || in.damaged) && y.report.Checkpoints == 0 {
		return &rescuePlan{}, nil
	}
	if table, err := c.withoutReleasedPins(ctx, in.At.Snapshots); table != nil || err != nil {
		return &rescuePlan{table: table}, err
	}
	records, payload, err := c.throughDiscard(b.Records)
	if err != nil {
		return nil, err
	}
	victims := slices.DeleteFunc(slices.Clone(in.candidates), func(o candidate) bool {
		return o.pinned || !o.sparse()
	})
	if size, useful := spaceOf(victims); int64(size-useful) < least && records == 0 {
		// The last resort. An unfinished defragmentation leaves a little garbage in every object.
		victims = slices.DeleteFunc(slices.Clone(in.candidates), func(o candidate) bool { return o.pinned || o.garbage() == 0 })
	}
	slices.SortFunc(victims, func(a, b candidate) int { return cmp.Compare(a.useful, b.useful) })
	size, useful := spaceOf(victims)
	sparse := len(victims) > 0 && int64(size-useful) >= least
	compacts := sparse && (len(b.Records) > 0 || c.destage.Idle())
	switch {
	case records > 0 && (!compacts || payload <= victims[0].useful):
		return &rescuePlan{records: records}, nil
	case compacts:
		return &rescuePlan{victims: victims}, nil
	case b.Holds != nil && (sparse || c.destage.LastFreeing() > 0): // the records behind them may help
		return &rescuePlan{table: b.Holds}, nil
	}
	return nil, nil
}

// A round compacts at most roundExtents, with roundObjects full objects of live data.
const (
	roundExtents = 1 << 18
	roundObjects = 256
)

// lookupSectors bounds one lookup in the home map.
const lookupSectors = 4 << 30 / work.SectorBytes

// throughDiscard finds the most useful run of records that ends with a discard of uploaded data,
// and that fits into one object once its later records have overwritten the earlier ones.
func (c *Collector) throughDiscard(recs []destage.Record) (records int, payload int64, err error) {
	if !c.home.At().Snapshots.HistoryStart().IsZero() {
		return 0, 0, nil // the discard would free nothing, and the history would lose the merged states
	}
	for len(recs) > 0 && recs[len(recs)-1].Kind != journal.KindZero {
		recs = recs[:len(recs)-1]
	}
	m, block := extent.NewMap(), int32(c.home.Attributes(0).BlockSize)
	most, gain := c.env.MaxObjectBytes, int64(math.MinInt64)
	var bytes, freed int64 // freed counts up to most, so that a smaller upload wins among large gains
	var extents int
	var found []extent.Extent
	count := func(x extent.Extent, sign int) { // with its neighbours, which it may split
		from := max(x.Start, 1) - 1
		found = m.Lookup(from, min(x.End()+1, extent.MaxSectors)-from, found[:0])
		for i := range found {
			bytes, extents = bytes+int64(sign*home.PayloadOf(&found[i])), extents+sign
		}
	}
	for i, p := range recs {
		if !p.IsWrite() {
			continue
		}
		x := destage.ExtentOf(&p.Record, p.Loc, block)
		count(x, -1)
		m.Insert(x)
		count(x, 1)
		if x.Kind != extent.Zero {
			continue
		}
		for at := x.Start; at < x.End() && freed < most; at += lookupSectors {
			if found, err = c.home.Lookup(at, min(x.End()-at, lookupSectors), found[:0]); err != nil {
				return 0, 0, err
			}
			for i := range found {
				freed = min(freed+int64(home.PayloadOf(&found[i])), most)
			}
		}
		if freed > 0 && bytes <= most && extents <= destage.MaxObjectRecords && freed-bytes >= gain {
			records, payload, gain = i+1, bytes, freed-bytes
		}
	}
	return records, payload, nil
}

// runRound carries out a plan while destage is stopped. room is what the rescue has freed so far.
func (y *cycle) runRound(ctx context.Context, in *inventory, plan *rescuePlan, room int64) error {
	c := y.c
	metadata := reserve.Use(ctx, reserve.PurgeBytes)
	data := reserve.Use(ctx, reserve.PurgeBytes+2*in.Extents*checkpointEntryBytes+16*volumelog.HeaderBlock)
	var err error
	switch {
	case plan.records > 0:
		err = c.destage.PutAhead(data, plan.records, nil, nil)
	case plan.victims != nil:
		err = y.carryVictims(data, plan.victims, room+reserve.MinBytes/2)
	}
	y.progress("checkpointing", 0, 0)
	for table, i := plan.table, 0; err == nil && i < 2; table, i = nil, i+1 {
		if err = c.destage.PutAhead(metadata, 0, table, nil); err == nil { // gives the checkpoint a position of its own
			err = c.home.QueueCheckpoint(metadata, func() bool { return true })
		}
		if err == nil {
			y.report.Checkpoints++
		}
	}
	return err
}

// carryVictims rewrites the live data of the first victim, and of as many more as fit into room.
//
// A relocation needs an LSN of its own, and the next one belongs to the backlog. So each object
// holds the next record, and the live data as if that record had written it again.
func (y *cycle) carryVictims(ctx context.Context, victims []candidate, room int64) error {
	c, live, extents := y.c, map[volumelog.Position]bool{}, 0
	room, most := min(room, roundObjects*c.env.MaxObjectBytes), c.env.MaxObjectBytes
	if b := c.backlog(); len(b.Records) > 0 { // the records take their share of each object
		room -= room * min(int64(b.Records[0].PayloadBytes), most/2) / most
	}
	for _, o := range victims {
		if room, extents = room-o.useful, extents+o.Extents; len(live) > 0 && (room < 0 || extents > roundExtents) {
			break
		}
		live[o.position] = true
	}
	var list []extent.Extent
	if _, err := c.home.Walk(ctx, func(x extent.Extent) {
		if live[home.ObjectOf(&x)] {
			list = append(list, x)
		}
	}); err != nil {
		return err
	}
	y.report.CompactedObjects += int64(len(live))
	for len(list) > 0 {
		if c.destage.Idle() {
			if _, err := c.host.LogRelocation(ctx, nil); err != nil {
				return err
			}
		}
		b := c.backlog()
		if len(b.Records) == 0 {
			return nil
		}
		next, batch := b.Records[0], extent.NewMap()
		for n, bytes := 0, min(int64(next.PayloadBytes), most/2); len(list) > 0 && n < destage.MaxObjectRecords/2; n, list = n+1, list[1:] {
			if bytes += int64(home.PayloadOf(&list[0])); n > 0 && bytes > most {
				break
			}
			current, err := c.home.Lookup(list[0].Start, list[0].Sectors, nil) // earlier records have overwritten some
			if err != nil {
				return err
			}
			for _, x := range current {
				if live[home.ObjectOf(&x)] {
					batch.Insert(x)
				}
			}
		}
		if next.Kind != journal.KindNote {
			batch.RemoveUpTo(next.Offset/work.SectorBytes, next.Length/work.SectorBytes, math.MaxUint64)
		}
		carried, err := (&relocator{c: c}).read(ctx, slices.Collect(batch.Walk()))
		if err == nil {
			err = c.destage.PutAhead(ctx, 1, b.Table, carried)
		}
		if err != nil {
			return err
		}
		y.report.RelocatedBytes += int64(len(carried.Data))
		c.home.Counters.Relocated.Add(int64(len(carried.Data)))
		y.progress("compacting", y.report.RelocatedBytes, 0)
		c.tier.Refill() // the cache has the data under its old LSNs
	}
	return nil
}

// backlog returns the committed part of the destage queue.
func (c *Collector) backlog() destage.Backlog {
	_, committed := c.host.Backlog()
	return c.destage.Backlog(committed)
}
