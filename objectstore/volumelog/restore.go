package volumelog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// RestoreOptions configures RestoreWith.
type RestoreOptions struct {
	// CheckData also looks for missing objects that the checkpoint refers to.
	CheckData bool
	// AllowLoss restores a damaged volume up to the first unreadable log object, instead of
	// failing. If State.Truncated is then set, the caller must write a checkpoint at
	// State.Position, with State.Snapshots, before it serves the volume: readers cannot reach the
	// new epoch otherwise. It also accepts a clone without its pin, which is otherwise ErrBadCopy.
	AllowLoss bool
	// Lineage is Want.Lineage. The restore then also skips at least 65,536 epochs with a range fence,
	// so that the former owner never writes under the restored volume's keys.
	Lineage bool

	// From, if set, is how far the caller has followed the log, as in Want. The restore continues
	// from there, and CheckData then covers only a checkpoint that it has to load. The caller must
	// have checked with ReadFork that the bucket holds its history.
	From          Position
	FromLSN       uint64
	FromSnapshots *SnapshotTable
}

// Restore is RestoreWith with the default options.
func Restore(ctx context.Context, b objectstore.Bucket, id uuid.UUID, writer Identity, replay Replay) (*Writer, State, error) {
	return RestoreWith(ctx, b, id, writer, replay, RestoreOptions{})
}

// RestoreWith takes the volume over from its bucket alone. It replays the log, and opens an epoch
// above all existing ones with the next multiple of LineageStride as its generation.
//
// Damage Is objectstore.ErrCorrupt. It is reported before the current owner is fenced, unless only
// that owner's last uploads prove it. ErrNoVolume means that the bucket does not hold the volume.
// ErrFenced means that other owners took the chosen epoch and wrote a checkpoint in each of several
// attempts. Other errors are those of Attach. Call ExamineRecords first.
func RestoreWith(ctx context.Context, b objectstore.Bucket, id uuid.UUID, writer Identity, replay Replay, o RestoreOptions) (*Writer, State, error) {
	if id == uuid.Nil || writer.Nonce == uuid.Nil {
		return nil, State{}, invalidf("no volume or no writer identity")
	}
	for attempt := 1; ; attempt++ {
		w, state, err := restoreOnce(ctx, b, id, writer, replay, o)
		if !errors.Is(err, ErrFenced) || errors.Is(err, ErrPurged) || attempt == restoreAttempts {
			return w, state, err
		}
		o.From = Position{} // the caller's state has moved on
	}
}

const restoreAttempts = 3

func restoreOnce(ctx context.Context, b objectstore.Bucket, id uuid.UUID, writer Identity, replay Replay, o RestoreOptions) (*Writer, State, error) {
	r := &restorer{walker: walker{b: steady(b), id: id, replay: replay, maxGeneration: math.MaxUint64 - 1}, options: o, by: writer}
	r.recordsLineage = o.Lineage
	if err := certainOf(func() error { return r.prepare(ctx) }, errOvertaken); err != nil {
		return nil, State{}, unstop(err)
	}
	for {
		if err := r.closeEpochs(ctx); err != nil {
			return nil, State{}, unstop(err)
		}
		if r.attributes == (Attributes{}) {
			return nil, State{}, fmt.Errorf("%w: %v has fences only", ErrNoVolume, id)
		}
		generation, err := nextLineage(r.generation)
		if err != nil {
			return nil, State{}, err
		}
		var w *Writer
		var state State
		if err = r.skipEpochs(ctx, generation); err == nil {
			w, state, err = r.open(ctx, b, r.maxEpoch, generation, writer, r.attributes)
		}
		taken := errors.Is(err, ErrEpochTaken) || errors.Is(err, ErrFenced) || errors.Is(err, ErrSuperseded)
		if !taken || errors.Is(err, ErrPurged) {
			state.Truncated, state.Missing = r.truncated, r.missing
			return w, state, err
		}
		// Close that epoch too and take the next.
		r.feed.forget()
		r.maxEpoch++
	}
}

// restorer is one attempt to restore a volume. Its maxEpoch is the epoch to open.
type restorer struct {
	walker
	options   RestoreOptions
	by        Identity
	stopped   uint64 // the last epoch whose end was fenced because of a hole
	truncated error
	missing   []Damage
}

// prepare chooses the epoch and loads the checkpoint. It writes nothing.
func (r *restorer) prepare(ctx context.Context) error {
	highest, err := r.highestEpochFrom(ctx, r.options.From.Epoch)
	if err == nil {
		err = r.checkPurged(ctx, highest)
	}
	if err == nil && highest > 0 {
		// An interrupted update leaves snapshot manifests ahead of the copy's log. Their keys must stay unused.
		var ahead []Position
		if ahead, err = listPositions(ctx, r.b, format.SnapshotPrefix(r.id), "", format.SnapshotPrefix(r.id)+epochDir(highest+1)); len(ahead) > 0 {
			highest = ahead[len(ahead)-1].Epoch
		}
	}
	switch {
	case err != nil:
		return err
	case highest == 0:
		return fmt.Errorf("%w: %v", ErrNoVolume, r.id)
	case highest >= math.MaxUint64-2:
		return corruptf("epoch %d in the bucket for volume %v", highest, r.id)
	}
	r.maxEpoch = highest + 1
	if r.replay.Keys == nil {
		r.replay.Keys = NewKeys(r.id, nil, false) // fails at the first encrypted object
	} else if err := r.replay.Keys.Load(ctx, r.b); err != nil {
		return err
	}
	r.probeBases = r.options.AllowLoss
	if r.options.CheckData {
		r.referenced = map[Position]bool{}
	}
	r.snapshots = r.options.FromSnapshots
	if r.options.From.IsZero() {
		r.newest = Position{}
		err = r.load(ctx)
	} else {
		err = r.resume(ctx, r.options.From, r.options.FromLSN)
	}
	if err != nil {
		return err
	}
	r.missing, err = r.requireData(ctx, &Inventory{Bucket: r.b}, r.referenced)
	if r.options.AllowLoss && len(r.missing) > 0 {
		return nil
	} else if err != nil || r.options.AllowLoss {
		return err
	}
	err = r.requirePins(ctx, new(ancestorPins), r.snapshots)
	if unpinned := errors.Is(err, ErrUnpinned) || err == errOvertaken; unpinned && !r.options.From.IsZero() {
		r.options.From, r.options.FromLSN, r.options.FromSnapshots = Position{}, 0, nil // they may precede a flatten
		return r.prepare(ctx)
	}
	return err
}

// closeEpochs replays the log and fences every epoch below maxEpoch.
func (r *restorer) closeEpochs(ctx context.Context) error {
	if r.truncated == nil {
		err := r.walk(ctx, r.maxEpoch, r.fence)
		r.maxEpoch = max(r.maxEpoch, r.pos.Epoch) // past a range fence
		if err == nil {
			return r.fenceEarlierCuts(ctx)
		}
		if !r.options.AllowLoss || !errors.Is(err, objectstore.ErrCorrupt) || r.attributes == (Attributes{}) {
			return err
		}
		r.truncated = err
		if err := r.recoverPins(ctx); err != nil {
			return err
		}
		if err := r.cutHere(ctx); err != nil {
			return err
		}
	}
	// The hole gets no fence: later epochs would not join it, and copying the lost object back
	// would overwrite it. The caller's checkpoint bridges the abandoned part of the log instead.
	last, err := r.lastOwner(ctx, r.maxEpoch-1)
	if err != nil && !unreadable(err) {
		return err
	}
	if last != nil {
		r.generation = max(r.generation, last.Generation)
	}
	if _, err = r.fenceEnd(ctx, r.maxEpoch-1, r.by); err != nil {
		return err
	}
	used, err := r.lastUsedEpoch(ctx, r.maxEpoch-1)
	r.maxEpoch = used + 1
	return err
}

// fence ends an epoch at the walker's position. At a hole, it first fences the end of the epoch,
// because the writer of a lost object is already past it. It then returns errTaken, so that the
// walker judges the hole again with all that the writer has stored.
func (r *restorer) fence(ctx context.Context) (*Header, error) {
	if r.cut.At == r.pos {
		if r.stopped != r.pos.Epoch {
			r.stopped = r.pos.Epoch
			_, err := r.fenceEnd(ctx, r.pos.Epoch, r.by)
			return nil, cmp.Or(err, errTaken)
		}
		objects, _, err := r.countBeyond(ctx, r.pos)
		if err != nil {
			return nil, err
		}
		r.cut.Objects = max(objects, 1) // a fence alone also shows that an object is missing
	}
	return r.fencer(r.by, 0, Attributes{})(ctx)
}

// fenceEarlierCuts finds the cuts of interrupted restores, and leaves the earliest in r.cut. It fences
// the end of their epochs, which releases up to 0.5.0 did last.
func (r *restorer) fenceEarlierCuts(ctx context.Context) error {
	for _, fence := range slices.Backward(r.restoreFences) {
		if fence.Position().Before(r.newest) {
			continue // a restore that cuts the log finishes with a checkpoint
		}
		cut, err := r.cutAtFence(ctx, fence)
		if err != nil {
			return err
		} else if cut.Objects == 0 {
			continue
		}
		if _, err := r.fenceEnd(ctx, cut.At.Epoch, r.by); err != nil {
			return err
		}
		r.cut = cut
	}
	return nil
}
