package volumelog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// errHalt ends an update early and leaves the copy restorable. The plan's Err says why, or the
// caller's check of the copy does.
var errHalt = errors.New("volumelog: the update cannot continue")

// An updater brings an earlier copy of a volume up to date. The copy can be restored after each
// request, whichever of the parallel requests have arrived. DESIGN.md explains the order.
type updater struct {
	*Copier
	p       *copyPlan
	plans   map[uuid.UUID]*copyPlan     // of this pass
	missing map[string]objectstore.Info // what the plan has yet to copy
	w       *walker                     // reads the copy as a restore would
}

func (m *Copier) update(ctx context.Context, p *copyPlan, plans map[uuid.UUID]*copyPlan) error {
	u := &updater{Copier: m, p: p, plans: plans, missing: map[string]objectstore.Info{}}
	var recheck []objectstore.Info
	for _, o := range slices.Concat(p.objects, p.manifests) {
		if _, present := p.present[o.Key]; present {
			recheck = append(recheck, o)
		} else if !strings.HasPrefix(o.Key, announcedPrefix(p.ID)) { // of a source that was a copy
			u.missing[o.Key] = o
		}
	}
	err := m.copyObjects(ctx, p, recheck)
	if err == nil && len(u.missing)+len(p.tempFences)+len(p.announced()) > 0 {
		err = u.run(ctx)
	}
	return err
}

func (u *updater) run(ctx context.Context) error {
	id := u.p.ID
	broken := u.begin(ctx)
	if broken != nil && !unreadable(broken) {
		return broken
	} else if broken == nil {
		if err := u.updateReleasedClones(ctx); err != nil {
			return err
		}
	}
	// No reader looks at these until the log or a checkpoint refers to them.
	for _, prefix := range []string{format.PartPrefix(id), format.SnapshotPrefix(id), unreadablePrefix(id), diskPrefix(id) + Position{Epoch: 1, Seq: 1}.Path()} {
		if err := u.copyWhere(ctx, func(key string) bool { return strings.HasPrefix(key, prefix) }); err != nil {
			return err
		}
	}
	if broken != nil { // there is nothing to protect, and the rest may repair it
		copied := func(o objectstore.Info) bool { return u.missing[o.Key].Key == "" }
		u.p.objects, u.p.manifests = slices.DeleteFunc(u.p.objects, copied), slices.DeleteFunc(u.p.manifests, copied)
		return u.copyUnordered(ctx, u.p)
	}
	if err := u.bridge(ctx); err != nil {
		return err
	}
	if slices.ContainsFunc(u.p.tempFences, func(at Position) bool { return !at.Before(u.w.newest) }) {
		return u.halt(errors.New("the source has no complete checkpoint to continue the copy from"))
	}
	if err := u.removeTempFences(ctx, u.p); err != nil {
		return err
	}
	if err := u.copyWhere(ctx, u.logBefore(u.w.newest)); err != nil {
		return err
	}
	if err := u.walk(ctx, u.extend); err != nil {
		return err
	}
	if err := u.copyWhere(ctx, u.logBefore(u.w.pos)); err != nil { // what lies behind fences
		return err
	}
	if err := u.copyUploadsInFlight(ctx); err != nil {
		return err
	}
	older := checkpointKey(id, u.w.newest)
	if err := u.copyWhere(ctx, func(key string) bool { return strings.HasPrefix(key, checkpointPrefix(id)) && key < older }); err != nil {
		return err
	}
	if len(u.missingLog()) > 0 || u.w.pos.Before(u.p.end) {
		return errHalt
	}
	// Records such as keys, settings and the end of an import describe the end of the log.
	return u.copyWhere(ctx, func(key string) bool { return !strings.HasPrefix(key, checkpointPrefix(id)) })
}

func (u *updater) halt(why error) error {
	if u.p.Err == nil {
		u.p.Err = why
	}
	return errHalt
}

// begin reads the copy. If that has no log yet, it first gets the object that starts the source's.
func (u *updater) begin(ctx context.Context) error {
	if epoch, err := laterEpoch(ctx, u.To, u.p.ID, 0); err != nil {
		return err
	} else if log := u.missingLog(); epoch == 0 && len(log) > 0 {
		if err := u.copyWhere(ctx, func(key string) bool { return key == log[0].Key }); err != nil {
			return err
		}
	}
	return u.rewind(ctx)
}

// rewind reads the copy to the end of its log.
func (u *updater) rewind(ctx context.Context) error {
	u.w = &walker{b: u.To, id: u.p.ID}
	if err := u.w.readTable(ctx); err != nil {
		return err
	}
	return u.checkTerm(ctx)
}

// checkTerm fails if the copy's log has reached a term that a restore has opened since the plan.
// The source's objects would corrupt the restored volume.
func (u *updater) checkTerm(ctx context.Context) error {
	last := u.w.terms.Last()
	key := LogKey(u.p.ID, Position{Epoch: last.Epoch})
	_, present := u.p.present[key]
	_, pending := u.missing[key]
	copied := !pending && slices.ContainsFunc(u.p.objects, func(o objectstore.Info) bool { return o.Key == key })
	if last.Epoch == 0 || present || copied {
		return nil
	}
	if verdict, err := locateTerm(ctx, u.From, u.p.ID, last.At(0)); errors.Is(err, ErrPurged) {
		return u.p.vanish()
	} else if verdict != lineage.Ancestor {
		return cmp.Or(err, errDiffers(key))
	}
	return nil
}

// walk continues along the copy's log, and calls supply wherever the next object is missing. It
// ends when supply reports that it has stored nothing.
func (u *updater) walk(ctx context.Context, supply func(context.Context) (bool, error)) error {
	for {
		if stored, err := supply(ctx); err != nil || !stored {
			return err
		}
		u.w.feed.forget()
		if err := u.w.walk(ctx, math.MaxUint64, nil); unreadable(err) {
			return u.halt(badCopyf("%w", err))
		} else if err != nil {
			return err
		}
		if err := u.checkTerm(ctx); err != nil {
			return err
		}
	}
}

// logBefore selects the log objects that precede end.
func (u *updater) logBefore(end Position) func(string) bool {
	prefix, limit := logPrefix(u.p.ID), LogKey(u.p.ID, end)
	return func(key string) bool { return strings.HasPrefix(key, prefix) && key < limit }
}

func (u *updater) missingLog() []objectstore.Info {
	return u.selectKeys(u.logBefore(Position{Epoch: math.MaxUint64}))
}

func (u *updater) selectKeys(match func(key string) bool) (objects []objectstore.Info) {
	for _, key := range slices.Sorted(maps.Keys(u.missing)) {
		if match(key) {
			objects = append(objects, u.missing[key])
		}
	}
	return objects
}

// copyWhere copies the matching objects in any order.
func (u *updater) copyWhere(ctx context.Context, match func(key string) bool) error {
	objects := u.selectKeys(match)
	for _, o := range objects {
		delete(u.missing, o.Key)
	}
	return u.copyObjects(ctx, u.p, objects)
}

// extend copies the objects that continue the copy's log in its current epoch.
func (u *updater) extend(ctx context.Context) (bool, error) {
	return u.copyRun(ctx, u.w.pos, Position{Epoch: math.MaxUint64}, u.joins)
}

// joins is false for the start of an epoch if the one before has ended at a late fence on a collected key.
func (u *updater) joins(h *Header) bool {
	return h.Seq > 0 || h.Kind == KindFence || h.FirstLSN == u.w.lsn+1
}

// errUnwanted ends a run before an object.
var errUnwanted = errors.New("volumelog: the object cannot continue the copy")

// copyRun copies the consecutive wanted objects from an end of the copy's log up to limit, and reports
// whether it stored the first. An object overtakes only those that it could have overtaken when it
// was uploaded, so a hole reads as an interrupted upload and not as damage.
func (u *updater) copyRun(ctx context.Context, first, limit Position, wanted func(*Header) bool) (bool, error) {
	id := u.p.ID
	var run []objectstore.Info
	for p := first; p.Before(limit) && (first.Seq > 0 || p == first); p.Seq++ { // an epoch is opened alone
		o, found := u.missing[LogKey(id, p)]
		if !found {
			break
		}
		run = append(run, o)
	}
	if len(run) == 0 {
		return false, nil
	}
	ahead := uint64(mirrorParallel)
	if s, err := newestSettings(ctx, u.To, id, epochDir(first.Epoch)); err != nil && !unreadable(err) {
		return false, err
	} else if s != nil && s.UploadAhead > 0 {
		ahead = min(ahead, s.UploadAhead)
	}
	stored := make([]chan struct{}, len(run)) // closed when that object and all before it are stored
	for i := range stored {
		stored[i] = make(chan struct{})
	}
	copies, runCtx := errgroup.WithContext(ctx)
	copies.SetLimit(int(ahead))
	await := func(n int) error { // the first n objects
		if n <= 0 {
			return nil
		}
		select {
		case <-stored[n-1]:
			return nil
		case <-runCtx.Done():
			return runCtx.Err()
		}
	}
	for i, o := range run {
		release, err := u.reserve(runCtx, o) // in order, because it is held while earlier ones are copied
		if err != nil {
			break
		} else if runCtx.Err() != nil {
			release()
			break
		}
		copies.Go(func() error {
			defer release()
			body, err := u.fetch(runCtx, u.p, o)
			if err != nil {
				return err
			} else if body == nil {
				return cmp.Or(await(i), errHalt)
			}
			before := i
			if h, err := DecodeHeader(body); err == nil && !wanted(h) {
				return cmp.Or(await(i), errUnwanted)
			} else if err == nil && h.Kind == KindData {
				before = min(i, int(max(h.Stored, first.Seq)-first.Seq))
			}
			if err = await(before); err == nil {
				err = u.write(runCtx, o.Key, body, false)
			}
			if err == nil {
				err = await(i) // holding the slot bounds the distance to the first hole
			}
			if err == nil {
				close(stored[i])
			}
			return err
		})
	}
	err := copies.Wait()
	n := 0
	for ; n < len(run) && isClosed(stored[n]); n++ {
		delete(u.missing, run[n].Key)
	}
	if errors.Is(err, errHalt) && !u.p.vanished.Load() { // a corrupt object; the caller stops before it
		delete(u.missing, run[n].Key)
		err = nil
	}
	if err == nil || errors.Is(err, errUnwanted) {
		err = ctx.Err()
	}
	return n > 0, err
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// copyUploadsInFlight copies the objects that have overtaken a missing one in the source, unless
// they would prove a loss. Only CatchUp plans such objects.
func (u *updater) copyUploadsInFlight(ctx context.Context) error {
	id, end := u.p.ID, u.w.pos
	if !u.p.inFlight || len(u.missingLog()) == 0 {
		return nil
	}
	source := &walker{b: u.From, id: id, pos: end, lsn: u.w.lsn}
	beyond, err := listPositions(ctx, u.From, logPrefix(id), epochDir(end.Epoch), LogKey(id, end))
	if err != nil {
		return err
	}
	if proof, err := source.proofOfLoss(ctx, beyond); proof != "" || err != nil {
		return err
	}
	return u.copyWhere(ctx, u.logBefore(Position{Epoch: end.Epoch + 1}))
}

// updateReleasedClones updates the clones whose pins the source has released, before the release
// reaches the copy. Without its pin, the copy of a clone from before its flatten is not restorable.
func (u *updater) updateReleasedClones(ctx context.Context) error {
	pins := u.w.snapshots.Pins()
	if len(pins) == 0 {
		return nil
	}
	held, err := readPins(ctx, u.From, u.p.ID)
	if err != nil && !unreadable(err) && !errors.Is(err, ErrNoVolume) {
		return err
	}
	if u.p.table != nil { // if the source was rolled back since the plan, the release may still come from memory
		held = slices.DeleteFunc(held, func(p Pin) bool { return !pinsClone(u.p.table.Pins(), p.Clone) })
	}
	for _, pin := range DroppedPins(pins, held) {
		if u.pair.keepsPins() {
			err = keepPin(ctx, u.To, u.p.ID, pin)
		} else if err = (&Pair{From: u.From, To: u.To}).checkRelease(ctx, u.p.ID, pin); errors.Is(err, ErrPinNeeded) {
			err = u.halt(err)
		} else if err == nil {
			err = u.updateClone(ctx, pin)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (u *updater) updateClone(ctx context.Context, pin Pin) error {
	inherits := func() (bool, error) {
		t, err := readRestoreTable(ctx, u.To, pin.Clone)
		if unreadable(err) || errors.Is(err, ErrNoVolume) {
			return false, nil
		}
		parent, needed := t.Origin()
		return needed && parent.Position == pin.Snapshot, err
	}
	pins, err := readPins(ctx, u.To, pin.Clone)
	if err != nil && !unreadable(err) && !errors.Is(err, ErrNoVolume) {
		return err
	}
	for _, q := range pins { // they depend on this pin too, even if the clone between is purged
		if q.Inherits && q.Snapshot.Epoch > pin.Snapshot.Epoch {
			if err := u.updateClone(ctx, q); err != nil {
				return err
			}
		}
	}
	if needed, err := inherits(); !needed || err != nil {
		return err
	}
	if u.pair != nil && u.pair.Owned(pin.Clone) {
		return u.halt(fmt.Errorf("%w: its clone %s must be copied first", ErrOutOfTurn, pin.Clone))
	}
	if found, err := Exists(ctx, u.From, pin.Clone); err != nil || !found && u.pair == nil { // purged, and its tombstones have expired
		return err
	}
	p, err := u.plan(ctx, pin.Clone, new(wholeScope)) // the flatten may be newer than an earlier plan
	if errors.Is(err, ErrBadCopy) {
		return u.halt(fmt.Errorf("clone %s: %w", pin.Clone, err))
	}
	if err != nil || p.remains || p.first {
		return err
	}
	u.plans[p.ID] = p
	if err := u.copyVolume(ctx, p, u.plans); err != nil {
		return err
	}
	if needed, err := inherits(); !needed || err != nil {
		return err
	}
	u.p.vanished.Store(p.vanished.Load())
	return u.halt(fmt.Errorf("its clone %s must be updated first, or the copy of that clone would lose its data", pin.Clone))
}
