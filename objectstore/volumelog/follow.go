package volumelog

import (
	"cmp"
	"context"
	"fmt"
	"math"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// Follow hands to r what the bucket has of the volume from the caller's place on, up to LSN until. It is for a node that does not own the volume: it
// puts nothing and fences nobody. from and fromLSN are Position and LSN of an earlier State, or the place behind an object that was applied; zero: the
// caller has nothing, and a Reset comes first. until is what an owner, of whatever epoch, has said to be stored: the last LSN of an object.
//
// Nothing above until is handed out. Up to there the log never changes again, whoever owns the volume; what lies above may be of another
// lineage than the caller's. So what the caller has at the end is what that owner had in the bucket when its watermark was until. Each object comes once and in order; if some
// that are missing were collected, a Reset comes and a checkpoint after it. If until is not above fromLSN nothing is read.
//
// ErrNotReached: the log does not end an object at until, or only a checkpoint above it is left: call again with what the owner says then.
// An error that Is objectstore.ErrCorrupt means that the log is damaged; others are the store's. After any error what was applied stands: the next call
// begins behind the last object, or with nothing if there was a Reset and no object since.
func Follow(ctx context.Context, b objectstore.Bucket, id uuid.UUID, from Position, fromLSN, until uint64, r Replay) (State, error) {
	if from == (Position{Epoch: 1}) {
		from = Position{}
	}
	if id == uuid.Nil || (from.IsZero() && fromLSN != 0) || (!from.IsZero() && (from.Epoch == 0 || from.Seq == 0)) {
		return State{}, invalidf("volume %v from %v with LSN %d", id, from, fromLSN)
	}
	w := &walker{b: steady(b), id: id, replay: r, maxEpoch: math.MaxUint64, maxGeneration: math.MaxUint64, until: until, pos: from, lsn: fromLSN}
	return w.follow(ctx)
}

// FollowAll is Follow for a standby site, which has no owner to name an LSN: it reads to the end of
// the log, through restores as well. The caller must first check with ReadFork that the bucket holds
// its history. It keeps the place behind the last object applied, never State.Position, which may lie
// behind a temporary fence.
func FollowAll(ctx context.Context, b objectstore.Bucket, id uuid.UUID, from Position, fromLSN uint64, r Replay) (State, error) {
	w := &walker{b: steady(b), id: id, replay: r, maxEpoch: math.MaxUint64, maxGeneration: math.MaxUint64}
	err := w.start(ctx, from, fromLSN)
	if err == nil {
		err = w.walk(ctx, math.MaxUint64, nil)
	}
	if err != nil || w.attributes == (Attributes{}) {
		return State{}, cmp.Or(w.checkTombstone(ctx), unstop(err), fmt.Errorf("%w: %v", ErrNoVolume, id))
	}
	return w.state(w.pos.Epoch, w.generation), nil
}

// CheckLog is Follow from the start, but reads no map and hands out nothing.
func CheckLog(ctx context.Context, b objectstore.Bucket, id uuid.UUID, until uint64, keys *Keys) (State, error) {
	w := &walker{b: steady(b), id: id, replay: Replay{Keys: keys}, maxEpoch: math.MaxUint64, maxGeneration: math.MaxUint64, until: until, skipEntries: true}
	return w.follow(ctx)
}

func (w *walker) follow(ctx context.Context) (State, error) {
	if until := w.until; w.lsn < until {
		if err := w.start(ctx, w.pos, w.lsn); err != nil {
			return State{}, unstop(err)
		}
		if err := w.walk(ctx, math.MaxUint64, nil); err != nil {
			return State{}, unstop(err)
		}
		if w.lsn < until {
			return State{}, fmt.Errorf("%w: the log ends at %v with LSN %d, not %d", ErrNotReached, w.pos, w.lsn, until)
		}
	}
	state := w.state(w.pos.Epoch, w.generation)
	state.Position = w.pos
	return state, nil
}

// FollowHeaders is Follow for encoded headers that the caller got from the volume's owner, starting
// with that of the object at from. It makes no request, except to load r.Keys. It applies data
// objects while they continue the log, up to LSN until. ErrNotReached means that the next one ends
// above until. After any other result the caller uses Follow for what is left.
func FollowHeaders(ctx context.Context, b objectstore.Bucket, id uuid.UUID, from Position, fromLSN, until uint64, headers [][]byte, r Replay) error {
	w := &walker{b: steady(b), id: id, replay: r, maxEpoch: math.MaxUint64, maxGeneration: math.MaxUint64, until: until, pos: from, lsn: fromLSN}
	for _, encoded := range headers {
		h, err := DecodeHeader(encoded)
		if err != nil {
			return err
		}
		if w.lsn >= until || h.Volume != id || h.Position() != w.pos || h.Kind != KindData || h.FirstLSN != w.lsn+1 || replacesMap(h) {
			break
		}
		if err := w.take(ctx, h); err != nil {
			return unstop(err)
		}
	}
	return nil
}

// CheckLogAndMaps is CheckLog in the bucket of c that also checks the maps that it loads.
func CheckLogAndMaps(ctx context.Context, c *MapChecker, id uuid.UUID, until uint64, keys *Keys) (State, error) {
	w := &walker{b: c.Bucket(), id: id, replay: Replay{Keys: keys}, maxEpoch: math.MaxUint64, maxGeneration: math.MaxUint64, until: until, checker: c}
	return w.follow(ctx)
}
