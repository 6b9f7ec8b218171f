package volumelog

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// Want is what a new owner brings to Attach.
type Want struct {
	Epoch      uint64 // from 1, never used before by anybody the caller knows of
	Generation uint64 // from 1
	// Writer is made by NewIdentity for this epoch. If Attach fails with a transient error the
	// caller calls it again with the same Want; after success never again.
	Writer     Identity
	Attributes Attributes

	// From is the caller's place in the log: it has all objects before it, up to LSN FromLSN, in
	// its own state, and knows that they are stored: what Stored or State.Position said. Zero: it has nothing.
	From    Position
	FromLSN uint64

	// Holds is the highest LSN that the caller has, in its journal or from the bucket. If the
	// bucket holds more, Attach returns ErrAhead and does not open the epoch.
	Holds uint64

	// RangeFences lets one object close many unused epochs. A version that does not know
	// FeatureRangeFence cannot read the log past it.
	RangeFences bool
	// Lineage stores the log's last terms in the open object and in checkpoints, in format 3.
	Lineage bool
	// TailLimit, if positive, asks for State.Tail and bounds it.
	TailLimit int
}

// State is what the bucket holds at the moment the epoch was opened; for Follow, as far as the log was read.
type State struct {
	Epoch      uint64
	Generation uint64
	Position   Position  // of the next object to put, or to read
	LSN        uint64    // the object watermark
	Time       time.Time // of LSN
	Attributes Attributes
	Objects    int // data objects whose headers were read
	Fences     int // epochs that are closed, as far as read
	Tail       int // TailLength before the call; see Want.TailLimit
	// Checkpoint is the one that the state was built from, nil if none was loaded.
	Checkpoint *Manifest
	// Base is the last map that was loaded: the checkpoint, or the snapshot of a clone or a rollback.
	Base *Manifest
	// Damaged lists checkpoints that could not be used; the log replaced them.
	Damaged []Damage
	Cut     Cut // objects that were left out because they follow a hole
	// Updating means that the log ended at a temporary fence. The update of the copy may still remove
	// that, so the caller must write a checkpoint.
	Updating bool
	// Snapshots is the table at Position, if the log was read from a checkpoint or from its start.
	Snapshots *SnapshotTable

	// The losses that RestoreOptions.AllowLoss accepted.
	Truncated error    // why the log was not read to its end
	Missing   []Damage // objects that the checkpoint refers to; their blocks are unreadable
}

// Attach makes the caller the writer of the volume's log in epoch want.Epoch. It closes every
// older epoch, oldest first, hands what the caller lacks to replay, and opens the
// epoch. When it returns, nothing that an older owner puts can come into the log.
//
// It returns ErrFenced if a newer owner was there before, ErrEpochTaken if
// another writer has opened the epoch, ErrSuperseded if the volume goes on in a newer generation, ErrAhead,
// an error that Is objectstore.ErrCorrupt if the log is damaged, or the store's error.
func Attach(ctx context.Context, b objectstore.Bucket, id uuid.UUID, want Want, replay Replay) (*Writer, State, error) {
	w, err := closeOlder(ctx, b, id, want, replay)
	if err != nil {
		return nil, State{}, err
	}
	return w.open(ctx, b, want.Epoch, want.Generation, want.Writer, want.Attributes)
}

// CloseOlder is Attach without its end: the epoch is not opened. So it may come before the epoch is durable at its owner, who otherwise could choose
// the same epoch after a crash, and find it taken. The state's position means nothing.
func CloseOlder(ctx context.Context, b objectstore.Bucket, id uuid.UUID, want Want, replay Replay) (State, error) {
	w, err := closeOlder(ctx, b, id, want, replay)
	if err != nil {
		return State{}, err
	}
	return w.state(want.Epoch, want.Generation), nil
}

func closeOlder(ctx context.Context, b objectstore.Bucket, id uuid.UUID, want Want, replay Replay) (*walker, error) {
	if want.From == (Position{Epoch: 1}) {
		want.From = Position{}
	}
	switch {
	case id == uuid.Nil || want.Epoch == 0 || want.Epoch >= math.MaxUint64-1 || want.Generation == 0:
		return nil, invalidf("volume %v, epoch %d, generation %d", id, want.Epoch, want.Generation)
	case want.Writer.Nonce == uuid.Nil:
		return nil, invalidf("no writer identity")
	case want.From.Epoch >= want.Epoch || (!want.From.IsZero() && want.From.Seq == 0) || want.FromLSN > want.Holds || (want.From.IsZero() && want.FromLSN != 0):
		return nil, invalidf("epoch %d from %v with LSN %d of %d", want.Epoch, want.From, want.FromLSN, want.Holds)
	}
	if err := want.Attributes.Validate(); err != nil {
		return nil, err
	}
	w := &walker{b: steady(b), id: id, replay: replay, maxEpoch: want.Epoch, maxGeneration: want.Generation, holds: want.Holds, rangeFences: want.RangeFences}
	w.recordsLineage = want.Lineage
	if err := w.checkTombstone(ctx); err != nil {
		return nil, err
	}
	if replay.Keys == nil {
		w.replay.Keys = NewKeys(id, nil, false) // fails at the first encrypted object
	} else if err := replay.Keys.Prepare(ctx, b, want.From); err != nil {
		return nil, err
	}
	if err := w.start(ctx, want.From, want.FromLSN); err != nil {
		return nil, unstop(err)
	}
	var err error
	if w.tail, err = countFrom(ctx, w.b, id, w.newest, want.TailLimit); err != nil {
		return nil, err
	}
	if err := w.walk(ctx, want.Epoch, w.fencer(want.Writer, want.Generation, want.Attributes)); err != nil {
		return nil, unstop(err)
	}
	if w.pos.Epoch > want.Epoch {
		return nil, fmt.Errorf("%w: the epochs before %d are closed", ErrFenced, w.pos.Epoch)
	}
	if w.lsn < want.FromLSN {
		return nil, w.gapError("it ends at LSN %d, this node has stored up to %d", w.lsn, want.FromLSN)
	}
	if w.lsn > want.Holds {
		return nil, fmt.Errorf("%w: the bucket holds LSN %d, this node %d", ErrAhead, w.lsn, want.Holds)
	}
	return w, nil
}

// LineageStride is the distance of the generations that Restore takes. An owner that cannot reach the bucket may have raised its generation
// by one at each loss, unseen; it meets a higher one all the same when it comes back.
const LineageStride = lineage.Stride

// nextLineage returns the generation of a restore from what is of an older one.
func nextLineage(generation uint64) (uint64, error) {
	next, ok := lineage.AfterRestore(generation)
	if !ok {
		return 0, corruptf("generation %d in the bucket", generation)
	}
	return next, nil
}

// fencer returns a function that puts a fence at the walker's position. Generation 0 means that of a restore.
func (w *walker) fencer(by Identity, generation uint64, attributes Attributes) func(context.Context) (*Header, error) {
	return func(ctx context.Context) (*Header, error) {
		generation := generation
		if generation == 0 {
			var err error
			if generation, err = nextLineage(w.generation); err != nil {
				return nil, err
			}
		}
		if w.attributes != (Attributes{}) {
			attributes = w.attributes
		}
		h := w.newFence(w.pos, by, generation, attributes)
		if err := w.widenFence(ctx, h); err != nil {
			return nil, err
		}
		if err := w.putFence(ctx, h); err != nil {
			return nil, err
		}
		return h, nil
	}
}

// newFence returns a fence for a log that ends at the walker's LSN.
func (w *walker) newFence(at Position, by Identity, generation uint64, attributes Attributes) *Header {
	return &Header{
		Kind: KindFence, Volume: w.id, Epoch: at.Epoch, Seq: at.Seq, Generation: generation, Writer: by,
		FirstLSN: w.lsn + 1, LastLSN: w.lsn, Time: w.time, Attributes: attributes,
	}
}

func (w *walker) putFence(ctx context.Context, h *Header) error {
	body, err := encodeMark(h)
	if err != nil {
		return err
	}
	if err := putOnce(ctx, w.b, LogKey(w.id, h.Position()), body); err != nil {
		return fmt.Errorf("volumelog: put fence %v: %w", h.Position(), err)
	}
	w.ownFence = h
	return nil
}

// open puts the object that opens the epoch, alone. The writer puts to b.
func (w *walker) open(ctx context.Context, b objectstore.Bucket, epoch, generation uint64, by Identity, attributes Attributes) (*Writer, State, error) {
	at := Position{Epoch: epoch}
	// A volume only grows: the caller may not have known yet what the log says.
	attributes.SizeBytes = max(attributes.SizeBytes, w.attributes.SizeBytes)
	h := &Header{
		Kind: KindOpen, Volume: w.id, Epoch: epoch, Generation: generation, Writer: by,
		FirstLSN: w.lsn + 1, LastLSN: w.lsn, Time: w.time, Attributes: attributes, Format: w.format,
	}
	if w.cloning {
		h.Snapshots = w.snapshots
	}
	terms, err := w.lineageOf(ctx, h)
	if err != nil {
		return nil, State{}, err
	}
	key, err := w.replay.Keys.forWriting(ctx, b, w.id)
	if err != nil {
		return nil, State{}, err
	}
	format.SetKey(h, key)
	body, err := encodeMark(h)
	if err != nil {
		return nil, State{}, err
	}
	if err := putOnce(ctx, w.b, LogKey(w.id, at), body); err != nil {
		if errors.Is(err, errTaken) {
			h, err = w.whoOpened(ctx, h)
		}
		if err != nil {
			return nil, State{}, fmt.Errorf("volumelog: open epoch %d: %w", epoch, err)
		}
	}
	// The key may have been free only because a purge deleted its object.
	if err := w.checkTombstone(ctx); err != nil {
		return nil, State{}, err
	}
	writer := newWriter(b, w.id, h, w.replay.Keys)
	writer.terms = terms
	if key != nil && epoch > 1 && !w.cloning { // there may be a former owner
		if err := w.replay.Keys.claim(ctx, w.b, writer.Term()); err != nil {
			return nil, State{}, err
		}
	}
	state := w.state(epoch, generation)
	if state.Attributes == (Attributes{}) {
		state.Attributes = attributes
	}
	return writer, state, nil
}

// state is what was found, for the owner of an epoch.
func (w *walker) state(epoch, generation uint64) State {
	return State{
		Epoch: epoch, Generation: generation, Position: Position{Epoch: epoch, Seq: 1}, LSN: w.lsn, Time: w.time,
		Attributes: w.attributes, Objects: w.objects, Fences: w.fences, Checkpoint: w.loaded, Damaged: w.damaged, Cut: w.cut,
		Snapshots: w.snapshots, Updating: w.updating, Base: w.source, Tail: w.tail,
	}
}

// whoOpened says why the epoch's first key is taken, or that it was taken by an earlier
// attempt of ours.
func (w *walker) whoOpened(ctx context.Context, mine *Header) (*Header, error) {
	at := mine.Position()
	h, err := readHeader(ctx, w.b, w.id, at, -1)
	switch {
	case err != nil:
		return nil, err
	case h.Kind == KindFence:
		return nil, fmt.Errorf("%w: fence at %v by %v", ErrFenced, at, h.Writer)
	case h.Writer == mine.Writer && h.Generation == mine.Generation && h.LastLSN == mine.LastLSN:
		return h, nil
	case h.Generation > mine.Generation:
		return nil, fmt.Errorf("%w: object %v has generation %d", ErrSuperseded, at, h.Generation)
	}
	return nil, fmt.Errorf("%w: %v by %v", ErrEpochTaken, at, h.Writer)
}
