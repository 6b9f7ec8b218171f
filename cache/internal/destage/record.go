package destage

import (
	"time"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Record is a record that is durable in the journal and not yet known to be in the bucket.
type Record struct {
	journal.Record
	Loc    journal.Location
	Charge int64     // bytes of the dirty budget
	At     time.Time // when it became durable
	Effect *Effect   // of a note; nil for a write
}

// Effect is what a note means for the bucket.
type Effect struct {
	Size       int64 // the volume grew to this many bytes
	Relocate   bool  // the LSN is reserved for an object of relocated data
	Relocation *Relocation
	Edit       *volumelog.TableEdit
}

// IsWrite reports whether the record changes data.
func (r *Record) IsWrite() bool {
	return r.Kind == journal.KindData || r.Kind == journal.KindZero || r.Kind == journal.KindSame
}

// Edit returns the record's edit of the snapshot table, or nil.
func (r *Record) Edit() *volumelog.TableEdit {
	if r.Effect == nil {
		return nil
	}
	return r.Effect.Edit
}

// relocates reports whether the record is collection's own, which does not count as dirty data.
func (r *Record) relocates() bool { return r.Effect != nil && r.Effect.Relocate }

// frees reports whether uploading the record may free space in the bucket.
func (r *Record) frees() bool {
	e := r.Edit()
	return r.Kind == journal.KindZero || e != nil && (e.Op == volumelog.EditDelete || e.Op == volumelog.EditUnpin)
}

// alone reports whether the record gets an object of its own.
func (r *Record) alone() bool { return r.relocates() || r.Edit() != nil }

const blockSectors = journal.BlockSize / work.SectorBytes

// ExtentOf describes a write as an extent of the dirty map. Without a location, the extent's
// location counts from the start of the payload in memory.
func ExtentOf(rec *journal.Record, loc journal.Location, blockSize int32) extent.Extent {
	x := extent.Extent{Start: rec.Offset / work.SectorBytes, Sectors: rec.Length / work.SectorBytes, LSN: rec.LSN}
	x.Loc.Ref, x.Loc.Sector = loc.Segment, loc.Block*blockSectors
	switch rec.Kind {
	case journal.KindData:
		x.Kind = extent.Data
	case journal.KindZero:
		x.Kind, x.Loc = extent.Zero, extent.Location{}
	case journal.KindSame:
		x.Kind = extent.Same
		x.Loc.Block = uint8(blockSize / work.SectorBytes)
	}
	return x
}

// JournalLocation returns where in the journal an extent of the dirty map begins.
func JournalLocation(x *extent.Extent) (loc journal.Location, off int64) {
	return journal.Location{Segment: x.Loc.Ref, Block: x.Loc.Sector / blockSectors}, int64(x.Loc.Sector%blockSectors) * work.SectorBytes
}

// Relocation is the content of an object of relocated data. It is immutable once it is logged.
type Relocation struct {
	Extents []extent.Extent // at their old locations, by address
	Data    []byte          // their payloads
	Paid    bool            // the pacer was charged
}

func (r *Relocation) fill(b *Builder, h *volumelog.Header) error {
	if err := b.Reset(len(r.Extents), len(r.Data)); err != nil {
		return err
	}
	b.Name(h.Volume, h.Position()) // so that each frame is summed right after its copy
	data := r.Data
	for _, x := range r.Extents {
		n := home.PayloadOf(&x)
		if err := b.Relocate(home.EntryOf(x), data[:n]); err != nil {
			return err
		}
		data = data[n:]
	}
	return nil
}

// appendAs appends the data to an object as part of the write with the given LSN. r may be nil.
func (r *Relocation) appendAs(b *Builder, lsn uint64) (err error) {
	if r == nil {
		return nil
	}
	data := r.Data
	for _, x := range r.Extents {
		n := home.PayloadOf(&x)
		if x.Kind == extent.Same {
			err = b.Same(lsn, x.Start*work.SectorBytes, x.Sectors*work.SectorBytes, data[:n])
		} else {
			err = b.AppendData(lsn, x.Start*work.SectorBytes, data[:n])
		}
		if err != nil {
			return err
		}
		data = data[n:]
	}
	return nil
}
