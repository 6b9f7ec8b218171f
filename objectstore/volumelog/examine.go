package volumelog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// Obstacles that callers tell apart. In a Report, each also Is ErrBadCopy.
var (
	// ErrCopyUnfinished means that the volume's first copy to the bucket has not been verified.
	ErrCopyUnfinished = errors.New("its first copy is not finished")
	// ErrImportUnfinished means that the bucket records the start of an import, but not its end.
	// A mirror's lag can explain it, because no receipt covers that record.
	ErrImportUnfinished = errors.New("its import did not finish, or the record of the import's end is missing")
	// ErrDiskUnreadable means that the newest Disk record is corrupt.
	ErrDiskUnreadable = errors.New("its disk identity is unreadable")
	// ErrNoOrigin means that nothing of a clone is readable, because its parent's snapshot is missing.
	ErrNoOrigin = errors.New("the bucket lacks the snapshot from which the volume was cloned")
	// ErrUnpinned means that an ancestor of a clone is free to delete the clone's data.
	ErrUnpinned = errors.New("it may delete the clone's data")
)

// Need says what Examine expects of a bucket, and how much it reads.
type Need struct {
	// Through, if set, must be part of the log.
	Through *Receipt
	// LSN must be reached, by any writer.
	LSN uint64
	// Owner, if set, must be able to continue the log: the bucket has all that it has uploaded,
	// and nothing from a newer owner.
	Owner *Uploaded
	// Depth limits how much of the maps and the data is read. All other conditions always apply.
	Depth Depth
	// Keys, if set, must open the volume. Otherwise only its wrapped key has to exist.
	Keys *Keys
}

// Report is the result of Examine. Each finding Is ErrBadCopy, except that Mismatch may be ErrDiverged.
type Report struct {
	// Obstacles are the reasons why a restore would fail. An unreadable log hides those that depend on it.
	Obstacles []error
	// Mismatch says how the log falls short of the Need.
	Mismatch error
	// Damage is the first defect that would not stop a restore, such as an unreadable snapshot.
	Damage error
	// AcceptedLoss means that a restore may need AllowLoss, for damage that an operator has accepted.
	AcceptedLoss bool

	End  Receipt // of the log's last writer; zero if the log is unreadable
	Disk Disk
}

// Err returns the first finding, other than obstacles of the waived kinds.
func (r Report) Err(waived ...error) error {
	for _, o := range r.Obstacles {
		if !request.IsAny(o, waived) {
			return cmp.Or(r.Mismatch, o)
		}
	}
	return cmp.Or(r.Mismatch, r.Damage)
}

// recordObstacles are the kinds that ExamineRecords finds.
var recordObstacles = []error{ErrCopyUnfinished, ErrImportUnfinished, ErrDiskUnreadable}

// RecordErr returns the first obstacle that ExamineRecords would find. It may explain other findings.
func (r Report) RecordErr() error {
	if i := slices.IndexFunc(r.Obstacles, func(o error) bool { return request.IsAny(o, recordObstacles) }); i >= 0 {
		return r.Obstacles[i]
	}
	return nil
}

// LogErr is Err without those obstacles, for a caller whose own copy or import may be in progress.
func (r Report) LogErr() error { return r.Err(recordObstacles...) }

// Has reports whether an obstacle is of the given kind.
func (r Report) Has(kind error) bool { return errors.Is(errors.Join(r.Obstacles...), kind) }

// addObstacle records err if it is a finding, and returns it otherwise.
func (r *Report) addObstacle(err error) error {
	var found error
	if err = keepFinding(&found, err); found != nil {
		r.Obstacles = append(r.Obstacles, found)
	}
	return err
}

// keepFinding stores an error that comes from a bucket's content in first, unless that is set.
// It returns an error that comes from the store.
func keepFinding(first *error, err error) error {
	switch {
	case errors.Is(err, ErrBadCopy), errors.Is(err, ErrDiverged):
	case unreadable(err), errors.Is(err, ErrNoVolume), errors.Is(err, ErrKeyMissing):
		err = badCopyf("%w", err)
	default:
		return err
	}
	*first = cmp.Or(*first, err)
	return nil
}

// Examine takes the steps of a restore that write nothing, and reports what would stop it.
// An error is the store's, and leaves the question open. Concurrent collection can cause a finding,
// so a caller that examines a volume in use must confirm it.
func Examine(ctx context.Context, b objectstore.Bucket, id uuid.UUID, need Need) (Report, error) {
	var x *examination
	err := certainOf(func() error {
		x = newExamination(b, id, need)
		if err := x.run(ctx, x.checkContent); err != nil || !x.mayLackData() {
			return err
		}
		x = newExamination(b, id, need)
		x.skipEntries = false
		return x.run(ctx, func(context.Context) error { return nil })
	}, errOvertaken)
	return x.Report, err
}

// mayLackData reports whether the bucket records a loss that only the unread map can rule out.
func (x *examination) mayLackData() bool {
	return x.skipEntries && x.LogErr() == nil && slices.Contains(slices.Collect(maps.Values(x.known.Objects)), false)
}

// ExamineRecords is the first step of Examine. It reads the records outside the log: the mark of an
// unfinished copy, and the Disk. RestoreWith leaves this step to its caller, which needs the Disk.
func ExamineRecords(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (r Report, err error) {
	marked, err := isIncomplete(ctx, b, id)
	if err != nil {
		return r, err
	} else if marked {
		r.Obstacles = []error{badCopyf("%w", ErrCopyUnfinished)}
	}
	if r.Disk, err = ReadDisk(ctx, b, id); errors.Is(err, objectstore.ErrCorrupt) {
		err = badCopyf("%w: %w", ErrDiskUnreadable, err)
	} else if r.Disk.Incomplete {
		err = badCopyf("%w", ErrImportUnfinished)
	}
	err = r.addObstacle(err)
	return r, err
}

// examination is one attempt of Examine.
type examination struct {
	walker
	Report
	need      Need
	inventory Inventory
	known     KnownDamage
	ancestors ancestorPins
	baseData  map[Position]bool // the objects of the map that a restore begins with
	tail      []Position        // the data objects after the last map, at DepthPayloads
}

func newExamination(b objectstore.Bucket, id uuid.UUID, need Need) *examination {
	b = steady(b)
	x := &examination{need: need, inventory: Inventory{Bucket: b}, walker: walker{
		b: b, id: id, maxEpoch: math.MaxUint64, maxGeneration: math.MaxUint64,
		replay: Replay{Keys: need.Keys}, skipEntries: need.Depth == DepthTail, referenced: map[Position]bool{},
	}}
	if need.Depth == DepthPayloads {
		x.replay.Apply = func(h *Header) error { x.tail = append(x.tail, h.Position()); return nil }
		x.replay.Reset = func(*Manifest) error { x.tail = nil; return nil }
	}
	x.trackEnd(&x.End)
	return x
}

// run fills the report. If the log passes, findDamage reads what a restore does not.
func (x *examination) run(ctx context.Context, findDamage func(context.Context) error) error {
	logErr := x.checkTombstone(ctx)
	if logErr == nil {
		logErr = x.passLostFences(ctx, x.readLog(ctx))
	}
	if x.onFence(x.pos); logErr != nil {
		x.End = Receipt{}
	} else if err := keepFinding(&x.Mismatch, x.checkNeed(ctx)); err != nil {
		return err
	}
	if err := x.findObstacles(ctx, logErr); err != nil || x.LogErr() != nil {
		return err
	}
	return keepFinding(&x.Damage, findDamage(ctx))
}

// readLog loads the key and the checkpoint, and reads the log to its end.
func (x *examination) readLog(ctx context.Context) error {
	if err := x.replay.Keys.Load(ctx, x.b); err != nil {
		return err
	}
	if err := x.load(ctx); err != nil {
		return unstop(err)
	}
	checkpoint := x.loaded
	x.baseData = maps.Clone(x.referenced) // a rollback replaces them
	err := x.readOn(ctx)
	if x.loaded != checkpoint { // collection has overtaken the walk
		x.baseData = maps.Clone(x.referenced)
	}
	return err
}

func (x *examination) readOn(ctx context.Context) error {
	if err := unstop(x.walk(ctx, math.MaxUint64, nil)); err != errPastReceipt {
		return err
	}
	return nil
}

// passLostFences continues a walk that has ended with err where a restore would put a fence.
// The gap still counts as damage, because it stops readers that cannot write.
func (x *examination) passLostFences(ctx context.Context, err error) error {
	wouldFence := errors.New("a restore puts a fence here")
	for errors.Is(err, ErrGap) && !x.pos.IsZero() {
		x.feed.forget()
		if x.walk(ctx, x.pos.Epoch+1, func(context.Context) (*Header, error) { return nil, wouldFence }) != wouldFence {
			break
		}
		next, listErr := laterEpoch(ctx, x.b, x.id, x.pos.Epoch)
		if next == 0 || listErr != nil {
			return cmp.Or(listErr, err)
		}
		x.onFence(x.pos)
		x.Damage, x.pos, x.writer = cmp.Or(x.Damage, badCopyf("%w", err)), Position{Epoch: next}, Identity{}
		err = x.readOn(ctx)
	}
	return err
}

// checkNeed compares the log that was read with the caller's.
func (x *examination) checkNeed(ctx context.Context) error {
	if u := x.need.Owner; u != nil {
		if err := u.continues(ctx, &x.walker); err != nil {
			return err
		}
	}
	if x.lsn < x.need.LSN {
		return badCopyf("%s is missing: the log ends at LSN %d, and LSN %d has been uploaded", LogKey(x.id, x.pos), x.lsn, x.need.LSN)
	}
	if r := x.need.Through; r != nil {
		return r.reachedBy(ctx, x.b, x.End)
	}
	return nil
}

// findObstacles is the list of a restore's conditions. logErr is the result of readLog.
func (x *examination) findObstacles(ctx context.Context, logErr error) error {
	if err := x.addObstacle(logErr); err != nil {
		return err
	}
	if logErr == nil {
		for _, check := range []func(context.Context) error{x.checkOpened, x.checkKey, x.checkBaseData, x.checkBasePins} {
			if err := x.addObstacle(check(ctx)); err != nil {
				return err
			}
		}
	}
	records, err := ExamineRecords(ctx, x.b, x.id)
	x.Disk, x.Obstacles = records.Disk, append(x.Obstacles, records.Obstacles...)
	return err
}

// checkOpened refuses a log that no writer has opened, unless an owner is about to.
func (x *examination) checkOpened(context.Context) error {
	if x.attributes != (Attributes{}) || x.need.Owner != nil {
		return nil
	}
	return fmt.Errorf("%w: no log under %s", ErrNoVolume, logPrefix(x.id))
}

func (x *examination) checkKey(ctx context.Context) error {
	if !x.encrypted || x.replay.Keys.Loaded() {
		return nil
	}
	if r, _, err := newestKeyRecord(ctx, x.b, x.id); r == nil {
		return cmp.Or(err, lostKeyRecord(x.id, "is missing"))
	}
	return nil
}

func (x *examination) checkBaseData(ctx context.Context) (err error) {
	if x.known, err = ReadDamage(ctx, x.b, x.id); err != nil {
		return err
	}
	for _, accepted := range x.known.Objects {
		x.AcceptedLoss = x.AcceptedLoss || accepted
	}
	_, err = x.requireData(ctx, &x.inventory, x.dropAccepted(x.baseData))
	return err
}

// dropAccepted removes the objects whose loss an operator has accepted, and returns its argument.
func (x *examination) dropAccepted(objects map[Position]bool) map[Position]bool {
	maps.DeleteFunc(objects, func(p Position, _ bool) bool { return x.known.Objects[p] })
	return objects
}

// checkBasePins ignores a flatten that no checkpoint has yet, because a restore begins before it.
func (x *examination) checkBasePins(ctx context.Context) error {
	if x.loaded != nil {
		return x.requirePins(ctx, &x.ancestors, x.loaded.Snapshots)
	}
	return x.requirePins(ctx, &x.ancestors, &SnapshotTable{Ancestors: x.snapshots.Value().Ancestors, Inherits: true})
}

// requireData fails if objects are missing, and returns those. With any other error it returns none.
func (w *walker) requireData(ctx context.Context, inventory *Inventory, objects map[Position]bool) ([]Damage, error) {
	missing, err := w.missingData(ctx, inventory, objects)
	if err == nil {
		err = w.checkMissing(ctx, missing)
	}
	if err != nil || len(missing) == 0 {
		return nil, err
	}
	return missing, fmt.Errorf("%w (%d missing in total)", missing[0].Err, len(missing))
}

// requirePins is CheckPins for a clone that its owner may flatten meanwhile.
func (w *walker) requirePins(ctx context.Context, ancestors *ancestorPins, t *SnapshotTable) error {
	err := ancestors.check(ctx, w.b, w.id, t)
	if errors.Is(err, ErrUnpinned) {
		return cmp.Or(w.checkOvertaken(ctx), err)
	}
	return err
}
