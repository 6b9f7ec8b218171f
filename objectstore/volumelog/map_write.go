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
)

const (
	rangeEntries = 16384  // in a map part
	usageEntries = 131072 // in a usage part
	partWindow   = 16     // parts in transfer at once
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
	puts.SetLimit(partWindow)
	mw := mapWriter{b: steady(w.b), m: m, puts: puts, next: PartRef{Volume: w.id, Position: c.Position, Attempt: m.Attempt}}
	err = mw.write(putCtx, entries)
	if err = cmp.Or(puts.Wait(), err); err != nil {
		if errors.Is(err, objectstore.ErrFull) {
			abandon(ctx, mw.b, m.PartKeys())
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
func (m *Manifest) tally(entries entrySeq, live map[Position]uint64) entrySeq {
	return entriesFrom(func(visit func(Entry) error) error {
		var end uint64
		for e, err := range entries {
			if err == nil {
				err = m.validateEntry(&e, end)
			}
			if err == nil {
				err = visit(e)
			}
			if err != nil {
				return err
			}
			end, m.Entries, m.LiveBytes = e.end(), m.Entries+1, m.LiveBytes+addUsage(live, &e)
			if m.Layered {
				m.digest.add(&e)
			}
		}
		return nil
	})
}

// inChunks calls store with the entries of each map part.
func inChunks(ctx context.Context, entries entrySeq, size int, store func([]Entry)) error {
	var pending []Entry
	for e, err := range entries {
		if err == nil && len(pending) == size {
			if err = ctx.Err(); err == nil {
				store(pending)
			}
			pending = pending[:0]
		}
		if err != nil {
			return err
		}
		pending = append(pending, e)
	}
	if len(pending) > 0 {
		store(pending)
	}
	return nil
}

// mapWriter cuts the entries of one manifest into parts and uploads them.
type mapWriter struct {
	b    objectstore.Bucket
	m    *Manifest
	puts *errgroup.Group
	next PartRef // the name of the next part
}

func (w *mapWriter) write(ctx context.Context, entries entrySeq) error {
	live := map[Position]uint64{}
	if err := inChunks(ctx, w.m.tally(entries, live), rangeEntries, func(chunk []Entry) { w.addRange(ctx, chunk) }); err != nil {
		return err
	}
	for chunk := range slices.Chunk(sortedUse(live), usageEntries) {
		w.m.Usage = append(w.m.Usage, w.store(ctx, encodeUsage(chunk), len(chunk)))
	}
	return nil
}

// abandon deletes the parts of a map that will get no manifest. Otherwise the retries in a full
// store would take all room that is freed. Collection deletes what is left after an error.
func abandon(ctx context.Context, b objectstore.Bucket, keys []string) {
	for batch := range slices.Chunk(keys, listMax) {
		_ = b.Delete(ctx, batch...)
	}
}

func (w *mapWriter) addRange(ctx context.Context, entries []Entry) {
	p, last := w.store(ctx, encodeRange(entries), len(entries)), entries[len(entries)-1]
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

// addUsage counts the payload that e refers to, and returns its size.
func addUsage(live map[Position]uint64, e *Entry) uint64 {
	n := payloadBytes(e.Kind, e.Length, e.BlockLength)
	if n > 0 {
		live[e.Location.Position()] += n
	}
	return n
}
