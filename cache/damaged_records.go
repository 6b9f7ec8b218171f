package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/journal"
)

// This file tracks the blocks of dirty data that the journal cannot read, or reads wrong. The volume
// goes on serving all others. DESIGN.md describes the repair under "A failing disk".

// IsDiskFailure reports whether err says that this node's journal or maps have failed or are
// damaged. The volume's other replicas are not affected.
func IsDiskFailure(err error) bool { return errors.Is(err, ErrJournal) || isLocalDamage(err) }

func isLocalDamage(err error) bool {
	return errors.Is(err, journal.ErrCorrupt) || errors.Is(err, journal.ErrUnreadable) || errors.Is(err, homemap.ErrDamaged)
}

// maxDamagedBlocks bounds the list of one volume. A disk may fail all of its reads.
const maxDamagedBlocks = 16

// keepDamagedFor is how long a replica with a damaged block is kept. The next owner usually uploads
// the record by then, and otherwise the replica's other records may be needed.
const keepDamagedFor = 30 * time.Second

// damagedBlock is a block of the journal that holds dirty data.
type damagedBlock struct {
	at    journal.Location
	rec   destage.Record
	err   error
	since time.Time
}

// describe names the bytes of the volume that depend on the block.
func (d *damagedBlock) describe() string {
	start, end := d.rec.Offset, d.rec.Offset+d.rec.Length
	switch d.rec.Kind {
	case journal.KindNote:
		return fmt.Sprintf("the record with LSN %d", d.rec.LSN)
	case journal.KindData:
		start += uint64(d.at.Block-d.rec.Loc.Block) * blockBytes
		end = min(end, start+blockBytes)
	}
	return fmt.Sprintf("bytes %d to %d", start, end-1)
}

type damagedBlocks struct {
	mu   sync.Mutex
	list []damagedBlock // in the order of their discovery

	surveyed journal.Location // the first of the list at the last survey
}

// noteDamage is journal.Options.OnDamage. A block that no volume has dirty is only a copy of the bucket's data.
func (e *Engine) noteDamage(at journal.Location, err error) {
	for _, v := range e.all() {
		if rec, ok := v.recordAt(at); ok {
			v.noteDamage(damagedBlock{at, rec, err, time.Now()})
			return
		}
	}
}

// recordAt returns the dirty record whose payload includes a block. Records are in the journal's order.
func (v *Volume) recordAt(at journal.Location) (rec destage.Record, ok bool) {
	first, ok := v.destage.First()
	last := uint64(v.local.get().LSN)
	if !ok || last < first {
		return rec, false
	}
	after := sort.Search(int(last-first+1), func(i int) bool {
		r, queued := v.destage.Find(first + uint64(i))
		if !queued { // it has been uploaded since, or is not queued yet
			oldest, _ := v.destage.First()
			return first+uint64(i) > oldest
		}
		return cmp.Or(cmp.Compare(r.Loc.Segment, at.Segment), cmp.Compare(r.Loc.Block, at.Block)) > 0
	})
	rec, ok = v.destage.Find(first + uint64(after) - 1)
	return rec, ok && rec.Loc.Segment == at.Segment && int64(at.Block-rec.Loc.Block)*blockBytes < int64(rec.PayloadBytes)
}

func (v *Volume) noteDamage(d damagedBlock) {
	v.damaged.mu.Lock()
	known := slices.ContainsFunc(v.damaged.list, func(x damagedBlock) bool { return x.at == d.at })
	isNew := !known && len(v.damaged.list) < maxDamagedBlocks
	if isNew {
		v.damaged.list = append(v.damaged.list, d)
	}
	v.damaged.mu.Unlock()
	if isNew {
		v.event("error", "journal_damaged", damageError([]damagedBlock{d}).Error())
	}
}

// surveyDamage reads all dirty data once after an upload has met a damaged block. Uploads stop at that
// block, so the list would otherwise lack those after it.
func (v *Volume) surveyDamage(ctx context.Context) {
	list := v.damagedBlocks()
	if len(list) == 0 {
		return
	}
	v.damaged.mu.Lock()
	done := v.damaged.surveyed == list[0].at
	v.damaged.surveyed = list[0].at
	v.damaged.mu.Unlock()
	if done {
		return
	}
	block := make([]byte, blockBytes)
	for _, rec := range v.destage.Records() {
		if rec.Kind != journal.KindData {
			continue
		}
		for off := int64(0); off < int64(rec.PayloadBytes); off += blockBytes {
			if ctx.Err() != nil || v.serving() != nil {
				return
			}
			err := v.e.journal.ReadAt(rec.Loc, off, block[:min(blockBytes, int64(rec.PayloadBytes)-off)]) // it reports damage
			if err != nil && len(v.damagedBlocks()) == maxDamagedBlocks {
				return
			}
		}
	}
}

// damagedBlocks returns those whose records are still dirty.
func (v *Volume) damagedBlocks() []damagedBlock {
	v.damaged.mu.Lock()
	defer v.damaged.mu.Unlock()
	v.damaged.list = slices.DeleteFunc(v.damaged.list, func(d damagedBlock) bool {
		rec, dirty := v.destage.Find(d.rec.LSN)
		return !dirty || rec.Loc != d.rec.Loc
	})
	return slices.Clone(v.damaged.list)
}

func damageError(list []damagedBlock) error {
	if len(list) == 0 {
		return nil
	}
	places := make([]string, len(list))
	for i := range list {
		places[i] = list[i].describe()
	}
	if len(list) == maxDamagedBlocks {
		places = append(places, "perhaps more")
	}
	return fmt.Errorf("the journal's disk cannot return data that is not uploaded yet (%s): %w", strings.Join(places, ", "), list[0].err)
}

// JournalDamage names the dirty data that this node has failed to read from its journal, and says since
// when that is known. The error is nil if there is none, or the bucket has received that data since.
func (v *Volume) JournalDamage() (since time.Time, err error) {
	list := v.damagedBlocks()
	if len(list) == 0 {
		return since, nil
	}
	return list[0].since, damageError(list)
}

// ReviewJournalDamage has a replica that does not own the volume read its damaged blocks again. If one
// keeps failing and the volume can do without the replica, it stops, and is Spoiled from then on.
func (v *Volume) ReviewJournalDamage() {
	following := func() bool {
		o := v.down.Load()
		return o != nil && o.State == work.Standby
	}
	if !following() {
		return
	}
	for _, d := range v.damagedBlocks() {
		err := v.e.journal.ReadAt(d.at, 0, make([]byte, blockBytes))
		if err == nil {
			v.damaged.mu.Lock()
			v.damaged.list = slices.DeleteFunc(v.damaged.list, func(x damagedBlock) bool { return x.at == d.at })
			v.damaged.mu.Unlock()
			continue
		}
		lasts := isLocalDamage(err) && time.Since(d.since) >= keepDamagedFor
		if rep, ok := v.replicator().(Evictable); ok && lasts && following() && rep.Dispensable() {
			v.stop(StateFailed, fmt.Errorf("%w: %w", ErrDamaged, damageError([]damagedBlock{d})))
		}
		return
	}
}
