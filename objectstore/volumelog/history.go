package volumelog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/layers"
)

// errRolledBack ends a replay at a rollback, whose snapshot may be gone. An anchor follows it.
var errRolledBack = errors.New("the volume was rolled back")

// replay calls visit with the data objects from an anchor's own up to before end. A rollback is
// visited last. It writes nothing, and is not affected by newer checkpoints.
func replay(ctx context.Context, b objectstore.Bucket, id uuid.UUID, keys *Keys, anchor Snapshot, end Position, visit func(*Header) error) error {
	pos, lsn := anchor.Position, anchor.LSN-1
	for window := uint64(4); pos.Before(end); window = min(2*window, format.ReplayWindow) {
		if pos.Epoch == end.Epoch {
			window = min(format.ReplayWindow, end.Seq-pos.Seq)
		}
		for _, got := range readHeaders(ctx, b, id, pos, window) {
			h, err := got.h, got.err
			if pos.Seq == 0 && errors.Is(err, objectstore.ErrNotFound) { // see lostOpen; it held no writes
				pos.Seq++
				continue
			} else if err != nil {
				return &ObjectError{pos, err}
			}
			if h.Kind == KindFence {
				pos, window = Position{Epoch: format.NextEpoch(h)}, 2
				break
			}
			if err := keys.authenticateHeader(ctx, b, h); err != nil {
				return err
			}
			if h.FirstLSN != lsn+1 {
				return corruptf("object %v begins at LSN %d, the log before it ends at %d", pos, h.FirstLSN, lsn)
			}
			if pos.Seq, lsn = pos.Seq+1, h.LastLSN; h.Kind != KindData {
				continue
			}
			if err := visit(h); err != nil {
				return err
			}
			if replacesMap(h) {
				return errRolledBack
			}
		}
	}
	if pos != end {
		return corruptf("a fence cuts the log before %v", end)
	}
	return nil
}

func readHeaders(ctx context.Context, b objectstore.Bucket, id uuid.UUID, first Position, n uint64) []fetched {
	all := make([]fetched, n)
	var reads sync.WaitGroup
	for i := range n {
		reads.Go(func() {
			all[i].h, all[i].err = readHeader(ctx, b, id, Position{Epoch: first.Epoch, Seq: first.Seq + i}, -1)
		})
	}
	reads.Wait()
	return all
}

// PastState is a point of the history, and the volume at that point.
type PastState struct {
	HistoryPoint
	Time      time.Time // of its last record, by the clock of the node that uploaded it
	SizeBytes int64
	Latest    bool // the log has nothing after it
	// Unfinished says that a pass of an import was changing the volume, so it was not a whole disk.
	Unfinished bool
}

// FindPast returns the last state before the log's times pass at. t is the volume's table, and end
// the position up to which the log is stored. It returns ErrNoHistory if there is no such state.
//
// The log's order counts, not that of its times. If the clock showed a time twice, the first
// occurrence wins. A time that the clock jumped over yields the closest earlier state.
func FindPast(ctx context.Context, b objectstore.Bucket, id uuid.UUID, keys *Keys, t *SnapshotTable, end Position, at time.Time) (PastState, error) {
	anchors := t.Anchors()
	if len(anchors) == 0 {
		return PastState{}, fmt.Errorf("%s is %w: it has none", formatTime(at), ErrNoHistory)
	}
	s := pastSearch{at: at}
	for i, a := range anchors {
		to, until, pause := end, time.Time{}, t.AnchorInterval()
		if i+1 < len(anchors) {
			next := anchors[i+1]
			length := next.Elapsed - a.Elapsed
			to, until, pause = next.Position, next.Time, max(pause, length)
			// A former owner's time after its last anchor is not counted. If the clock has gone back as
			// well, nothing tells the length.
			failedOver := to.Epoch != a.Position.Epoch
			unbounded := failedOver && until.Before(a.Time.Add(max(0, length-time.Second)))
			if failedOver {
				length = pause + format.ClockSlack
			}
			// The clock may have stepped in between, so judge by its reading at either end.
			if !unbounded && !within(at, a.Time, until) && !within(at, a.Time, a.Time.Add(length)) && !within(at, until.Add(-length), until) {
				continue
			}
		}
		if err := s.scan(ctx, steady(b), id, keys, a, to, until, pause+format.ClockSlack); err == errFound {
			return s.confirm(ctx, b, id, end)
		} else if err != nil {
			return PastState{}, err
		}
	}
	switch first := anchors[0].Time; {
	case s.gap != nil:
		return PastState{}, s.gap
	case s.best.Anchor == uuid.Nil, at.Before(first) && at.Sub(s.best.Time) > max(t.History, time.Hour):
		return PastState{}, fmt.Errorf("%s is %w, which begins at %s", formatTime(at), ErrNoHistory, formatTime(first))
	}
	return s.confirm(ctx, b, id, end)
}

func within(t, from, to time.Time) bool { return !t.Before(from) && t.Before(to) }

func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }

// pastSearch is the state of FindPast.
type pastSearch struct {
	at   time.Time
	best PastState
	gap  error // the time lies in a part of the log that cannot be replayed

	witness lineage.Point // of the last object that was read when best was chosen
}

// confirm returns the best state if the log up to end descends from the objects that led to it. After
// a rollback has erased a fence, the former site's objects continue the epoch without a gap.
func (s *pastSearch) confirm(ctx context.Context, b objectstore.Bucket, id uuid.UUID, end Position) (PastState, error) {
	if s.witness.Epoch == 0 || s.witness.Epoch == end.Epoch {
		return s.best, nil
	}
	w := &walker{b: steady(b), id: id}
	l, _, err := w.readLineage(ctx, end.Epoch, end.Epoch)
	if err != nil {
		return PastState{}, err
	}
	if !l.Last().Illegible && l.Last().Generation == s.witness.Generation { // no term has discarded a write
		return s.best, nil
	}
	if l, _, err = w.readLineage(ctx, s.witness.Epoch, end.Epoch); err != nil {
		return PastState{}, err
	}
	if l.Last().Epoch < end.Epoch {
		l = l.Append(lineage.Term{Epoch: end.Epoch, Generation: l.Last().Generation, Illegible: true})
	}
	if err := l.Require(s.witness); err != nil {
		return PastState{}, fmt.Errorf("%s is %w: the bucket's objects for that time may be another site's (%v)", formatTime(s.at), ErrNoHistory, err)
	}
	return s.best, nil
}

var errFound = errors.New("volumelog: found")

// scan searches the states from an anchor up to before end, whose time is until unless the log ends
// there. It returns errFound if the time lies between two states that are at most pause apart,
// or the clock may have shown it just before a step back.
func (s *pastSearch) scan(ctx context.Context, b objectstore.Bucket, id uuid.UUID, keys *Keys, anchor Snapshot, end Position, until time.Time, pause time.Duration) error {
	last := PastState{HistoryPoint: HistoryPoint{Anchor: anchor.ID, End: anchor.Position, LSN: anchor.LSN - 1}, Time: anchor.Time, SizeBytes: anchor.SizeBytes}
	covers := func(next time.Time) bool { return !s.at.Before(last.Time) && (next.IsZero() || s.at.Before(next)) }
	dated := anchor.Position // the first object with the time of last
	var read lineage.Point   // of the last object
	consider := func(next time.Time, object Position) error {
		step := last.Time.Sub(next)
		steppedBack := !next.IsZero() && step > 0
		if !covers(next) && !(steppedBack && covers(time.Time{})) {
			return nil
		}
		if last.Latest = next.IsZero(); steppedBack && step <= format.MaxRepeat {
			// The clock ran on until the step, which lies somewhere between the two uploads. A small
			// step must not hide the states of the next minute.
			slack := min(step+format.StoreClockSlack, format.ClockSlack)
			if ran, err := timeBetween(ctx, b, id, dated, object); err != nil || s.at.Sub(last.Time) >= min(ran+slack, pause) {
				return err
			}
		} else if last.Latest || steppedBack || next.Sub(last.Time) > pause {
			if last.Time.After(s.best.Time) {
				s.best, s.witness = last, read
			}
			return nil
		}
		s.best, s.witness = last, read
		return errFound
	}
	err := replay(ctx, b, id, keys, anchor, end, func(h *Header) error {
		read = termOf(h).At(h.LastLSN)
		unfinished := last.Unfinished
		if h.Snapshots != nil {
			unfinished = slices.ContainsFunc(h.Snapshots.All(), MarksUnfinishedImport)
		}
		if last.End == anchor.Position { // this object has the anchor's own table
			last.Unfinished = unfinished
		}
		err := consider(h.Time, h.Position())
		if !h.Time.Equal(last.Time) {
			dated = h.Position()
		}
		last = PastState{HistoryPoint: HistoryPoint{Anchor: anchor.ID, End: Position{Epoch: h.Epoch, Seq: h.Seq + 1}, LSN: h.LastLSN}, Time: h.Time, SizeBytes: int64(h.SizeBytes), Unfinished: unfinished}
		return err
	})
	// Where the replay has stopped, the clock may have been ahead, and gone back in the unread part.
	recurs := until.IsZero() && !s.at.Before(anchor.Time) || s.at.Before(until) && until.Before(last.Time)
	switch {
	case err == nil:
		return consider(until, end)
	case err != errRolledBack && !unreadable(err) && !errors.Is(err, objectstore.ErrArchived):
		return err
	case covers(until), recurs:
		resumes := "the next anchor"
		if !until.IsZero() {
			resumes = formatTime(until)
		}
		s.gap = fmt.Errorf("%s is %w, which has a gap from %s to %s (%v): choose a time outside it", formatTime(s.at), ErrNoHistory, formatTime(last.Time), resumes, err)
		if lost := (*ObjectError)(nil); errors.As(err, &lost) {
			s.gap = &ObjectError{lost.Position, s.gap}
		}
	}
	return nil
}

// timeBetween returns how long after one object another was stored, or 0 if either is missing. The
// store's clock tells that, whatever those of their writers showed. A copy or a repair falsifies it.
func timeBetween(ctx context.Context, b objectstore.Bucket, id uuid.UUID, first, second Position) (time.Duration, error) {
	var stored [2]time.Time
	for i, p := range []Position{first, second} {
		o, err := b.Head(ctx, LogKey(id, p))
		if unreadable(err) || errors.Is(err, objectstore.ErrArchived) {
			return 0, nil
		} else if err != nil {
			return 0, about("head", LogKey(id, p), err)
		}
		stored[i] = o.Modified
	}
	return max(0, stored[1].Sub(stored[0])), nil
}

// WritePast stores the map of s, a past snapshot that is announced at the position of c. t is the
// volume's table there. The map shares the layers of its anchor. It also returns the bytes of the
// layer that it uploaded. ErrNoHistory means that another attempt would fail too.
func (w *Writer) WritePast(ctx context.Context, c Checkpoint, t *SnapshotTable, s Snapshot) (m *Manifest, uploaded int64, err error) {
	return w.WritePastShared(ctx, c, t, s, nil)
}

// WritePastShared is WritePast at format level 5. If the anchor's map is summed, it reads only what the
// later writes replace, through store. A nil store selects the formats of level 4.
func (w *Writer) WritePastShared(ctx context.Context, c Checkpoint, t *SnapshotTable, s Snapshot, store *LayerStore) (m *Manifest, uploaded int64, err error) {
	anchor, err := format.AnchorOf(t, s.From)
	if err != nil {
		return nil, 0, err
	}
	if m, err = w.newMap(c, MapOptions{Snapshot: s.ID, SizeBytes: uint64(s.SizeBytes)}); err != nil {
		return nil, 0, err
	}
	m.Layered = true
	switch uploaded, err = w.storePast(ctx, m, anchor, s.From.End, store); {
	case unreadable(err), err == errRolledBack, errors.Is(err, objectstore.ErrArchived), errors.Is(err, ErrInvalid):
		return nil, 0, fmt.Errorf("the state at LSN %d is %w: %v", s.From.LSN, ErrNoHistory, err)
	case err != nil:
		return nil, 0, err
	}
	m, err = w.publish(ctx, m)
	return m, uploaded, err
}

func (w *Writer) storePast(ctx context.Context, m *Manifest, anchor Snapshot, end Position, store *LayerStore) (uploaded int64, err error) {
	b := steady(w.b)
	var writes entryStack
	var base *Manifest
	var used []format.ObjectUse
	reads, reading := errgroup.WithContext(ctx)
	reads.Go(func() error { return replay(reading, b, w.id, w.keys, anchor, end, writes.add) })
	reads.Go(func() (err error) {
		if base, err = ReadSnapshot(reading, b, w.id, anchor, w.keys); err == nil && base.Layered && !base.Summed {
			used, err = layers.ReadObjectUse(reading, b, base)
		}
		return err
	})
	if err := reads.Wait(); err != nil {
		return 0, err
	}
	changes := writes.merge(0)
	if base.Summed && store != nil {
		from := store.Open(w.b, base)
		defer from.Release()
		past, uploaded, err := layers.Extend(ctx, store, w.b, m, from, layers.UnmergedLayers(base, w.id, 0, 0), layers.EntriesOf(changes))
		past.Release()
		return uploaded, err
	}
	var d derivation
	if base.Layered && !base.Summed {
		d = derivation{base: base, used: layers.EncodeObjectUse(used), noted: true}
		for i := range changes {
			if e := &changes[i]; e.Kind == ExtentZero {
				d.discards = append(d.discards, layers.Discard{Start: e.Offset, End: e.End()})
			}
		}
	}
	old := layers.EntriesFrom(func(visit func(Entry) error) error { return ReadCheckpoint(ctx, b, base, visit) })
	_, uploaded, err = NewChain(w).store(ctx, m, d, layers.Overlay(old, layers.EntriesOf(changes)))
	return uploaded, err
}

// entryStack accumulates the writes of consecutive objects. Each list hides those below it, and is
// less than half as long as the one before.
type entryStack [][]Entry

// add skips relocations: the history keeps their sources.
func (s *entryStack) add(h *Header) error {
	if h.Sources != nil || len(h.Extents) == 0 {
		return nil
	}
	list := make([]Entry, len(h.Extents))
	for i, x := range h.Extents {
		list[i] = Entry{Kind: x.Kind, LSN: x.LSN, Offset: x.Offset, Length: x.Length, BlockLength: x.BlockLength, Location: h.Location(x)}
	}
	slices.SortFunc(list, func(a, b Entry) int { return cmp.Compare(a.Offset, b.Offset) })
	*s = append(*s, list)
	s.merge(2)
	return nil
}

// merge joins the top list with the one below, unless that is over ratio times as long, and repeats.
// A ratio of 0 joins all. It returns the top list.
func (s *entryStack) merge(ratio int) (top []Entry) {
	for n := len(*s) - 1; n >= 0; n-- {
		if top = (*s)[n]; n == 0 || ratio > 0 && len((*s)[n-1]) > ratio*len(top) {
			break
		}
		merged := make([]Entry, 0, len((*s)[n-1])+len(top))
		for e := range layers.Overlay(layers.EntriesOf((*s)[n-1]), layers.EntriesOf(top)) { // slices have no errors
			merged = append(merged, e)
		}
		(*s)[n-1], (*s)[n], *s = merged, nil, (*s)[:n]
	}
	return top
}
