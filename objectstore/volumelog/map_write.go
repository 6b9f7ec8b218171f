package volumelog

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"iter"
	"slices"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/layers"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// MapOptions configures WriteMap.
type MapOptions struct {
	// Snapshot, if set, stores the manifest as that snapshot's instead of as a checkpoint.
	Snapshot  uuid.UUID
	Records   []Record
	Snapshots *SnapshotTable // the volume's table, for a checkpoint
	SizeBytes uint64         // of the volume; 0 means the writer's
}

// WriteMap is WriteCheckpoint in format 3, to which it raises the writer.
func (w *Writer) WriteMap(ctx context.Context, c Checkpoint, entries iter.Seq2[Entry, error], o MapOptions) (*Manifest, error) {
	m, err := w.newMap(c, o)
	if err != nil {
		return nil, err
	}
	puts, putCtx := errgroup.WithContext(ctx)
	puts.SetLimit(request.PartWindow)
	mw := mapWriter{b: steady(w.b), m: m, puts: puts, next: PartRef{Volume: w.id, Position: c.Position, Attempt: m.Attempt}}
	err = mw.write(putCtx, entries)
	if err = cmp.Or(puts.Wait(), err); err != nil {
		if errors.Is(err, objectstore.ErrFull) {
			layers.Abandon(ctx, mw.b, m.PartKeys())
		}
		return nil, err
	}
	return w.publish(ctx, m)
}

// newMap returns a format 3 manifest without parts, and raises the writer to that format.
func (w *Writer) newMap(c Checkpoint, o MapOptions) (*Manifest, error) {
	if err := w.checkCheckpoint(c); err != nil {
		return nil, err
	}
	w.mu.Lock()
	w.encoding.Format = Format3
	w.mu.Unlock()
	m := w.newManifest(c)
	m.Format, m.Snapshot, m.Records, m.Snapshots = Format3, o.Snapshot, o.Records, o.Snapshots
	if o.Snapshot == uuid.Nil {
		m.Records = slices.Concat(o.Records, w.records)
	}
	m.SizeBytes = cmp.Or(o.SizeBytes, m.SizeBytes)
	return m, nil
}

// tally checks the entries of m's whole map as they pass, and counts them in m and in live.
func tally(m *Manifest, entries layers.EntrySeq, live map[Position]uint64) layers.EntrySeq {
	return layers.EntriesFrom(func(visit func(Entry) error) error {
		var end uint64
		for e, err := range entries {
			if err == nil {
				err = format.ValidateEntry(m, &e, end)
			}
			if err == nil {
				err = visit(e)
			}
			if err != nil {
				return err
			}
			end, m.Entries, m.LiveBytes = e.End(), m.Entries+1, m.LiveBytes+layers.AddUsage(live, &e)
			if m.Layered {
				format.SumsOf(m).Digest.Add(&e)
			}
		}
		return nil
	})
}

// mapWriter cuts the entries of one manifest into parts and uploads them.
type mapWriter struct {
	b    objectstore.Bucket
	m    *Manifest
	puts *errgroup.Group
	next PartRef // the name of the next part
}

func (w *mapWriter) write(ctx context.Context, entries layers.EntrySeq) error {
	live := map[Position]uint64{}
	if err := layers.InChunks(ctx, tally(w.m, entries, live), layers.RangeEntries, func(chunk []Entry) { w.addRange(ctx, chunk) }); err != nil {
		return err
	}
	for chunk := range slices.Chunk(layers.SortedUse(live), layers.UsageEntries) {
		w.m.Usage = append(w.m.Usage, w.store(ctx, format.EncodeUsage(chunk), len(chunk)))
	}
	return nil
}

func (w *mapWriter) addRange(ctx context.Context, entries []Entry) {
	p, last := w.store(ctx, format.EncodeRange(entries), len(entries)), entries[len(entries)-1]
	p.Start, p.End = entries[0].Offset, last.Offset+last.Length
	w.m.Ranges = append(w.m.Ranges, p)
}

// store starts the upload of a part.
func (w *mapWriter) store(ctx context.Context, body []byte, entries int) PartRef {
	p := w.next
	p.Bytes, p.Entries, p.Sum = uint32(len(body)), uint32(entries), sha256.Sum256(body)
	w.next.Index++
	w.puts.Go(func() error {
		if err := putOnce(ctx, w.b, p.Key(), body); err != nil {
			return about("put", p.Key(), err)
		}
		return nil
	})
	return p
}
