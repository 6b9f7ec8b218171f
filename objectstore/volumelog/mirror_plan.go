package volumelog

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// A scope says how much of a volume a plan covers.
type scope interface {
	// readSource finds the end of what is to be copied. It runs before the source is listed.
	readSource(ctx context.Context, m *Copier, p *copyPlan) error
	// checkListing returns errReplan or errHalt if the source has changed too much since.
	checkListing(ctx context.Context, p *copyPlan, source map[string]objectstore.Info) error
	// compared returns the objects of the copy that the source must have, or have collected.
	compared(p *copyPlan, source map[string]objectstore.Info) map[string]objectstore.Info
	// covers reports whether an object of the source is to be copied.
	covers(p *copyPlan, key string) bool
}

// errReplan means that a plan is out of date before it is complete.
var errReplan = errors.New("volumelog: the source has changed during the plan")

// plan compares the buckets, and selects what the copy lacks. It returns ErrBadCopy unless the copy
// is known to be an earlier state of the source.
func (m *Copier) plan(ctx context.Context, id uuid.UUID, s scope) (p *copyPlan, err error) {
	p = &copyPlan{Mirrored: Mirrored{ID: id}, records: newestRecords{}}
	if err := m.listCopy(ctx, p); err != nil {
		return nil, err
	}
	if p.tempFences, err = findTempFences(ctx, m.From, m.To, id, p.present); err != nil {
		return nil, err
	}
	if err := s.readSource(ctx, m, p); errors.Is(err, ErrPurged) {
		m.pair.remember(id, new(equalObjects))
		return p, m.planPurged(ctx, p)
	} else if err != nil {
		return nil, err
	}
	source, err := m.listSource(ctx, p)
	if err == nil {
		err = s.checkListing(ctx, p, source)
	}
	if err == nil {
		err = m.compareListings(ctx, p, source, s.compared(p, source))
	}
	if err == nil && p.mayHaveForked(source) {
		err = m.checkPrefix(ctx, p)
	}
	switch {
	case errors.Is(err, errReplan):
		return m.plan(ctx, id, s)
	case errors.Is(err, errHalt):
		return p, nil
	case err != nil:
		return nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(source)) {
		p.records.add(id, key)
		if p.isBeyondEnd(key) {
			p.beyond = append(p.beyond, source[key])
		}
		copied, present := p.present[key]
		switch recheck := m.Recheck && copied.Size == source[key].Size; {
		case present && !recheck, key == tombstoneKey(id), !s.covers(p, key):
		case refersToObjects(id, key):
			p.manifests = append(p.manifests, source[key])
		default:
			p.objects = append(p.objects, source[key])
		}
	}
	p.accepted, err = ListUnreadable(ctx, m.From, id)
	return p, err
}

// refersToObjects reports whether a key is that of a manifest, or of the record that ends an import.
func refersToObjects(id uuid.UUID, key string) bool {
	if revision, isDisk := parsePosition(strings.TrimPrefix(key, diskPrefix(id))); isDisk {
		return revision.Seq > 1
	}
	return strings.HasPrefix(key, checkpointPrefix(id)) || strings.HasPrefix(key, format.SnapshotPrefix(id))
}

func (p *copyPlan) isBeyondEnd(key string) bool {
	return !p.end.IsZero() && strings.HasPrefix(key, logPrefix(p.ID)) && key >= LogKey(p.ID, p.end)
}

// lastInLog returns the position of the last log object in a listing, or zero.
func lastInLog(id uuid.UUID, listing map[string]objectstore.Info) (last Position) {
	prefix := logPrefix(id)
	for key := range listing {
		if at, inLog := parsePosition(strings.TrimPrefix(key, prefix)); inLog && last.Before(at) {
			last = at
		}
	}
	return last
}

// mayHaveForked is false if both logs end in the same epoch, and in the same owner's term. Even
// equal last objects prove nothing if the source has a later epoch: there, they may follow a fence.
func (p *copyPlan) mayHaveForked(source map[string]objectstore.Info) bool {
	last := lastInLog(p.ID, p.present).Epoch
	sameEpoch := lastInLog(p.ID, source).Epoch == last && p.checkpoint.Epoch <= last
	sameTerm := sameEpoch && last > 0 && p.shared == last
	return len(p.present) > 0 && !sameTerm
}

// wholeScope covers a volume up to the end of the source's readable log.
type wholeScope struct {
	source *walker
	disks  []Position // the revisions of the disk record before the walk
}

func (s *wholeScope) readSource(ctx context.Context, m *Copier, p *copyPlan) (err error) {
	if s.disks, err = listPositions(ctx, m.From, diskPrefix(p.ID), "", ""); err != nil {
		return err
	}
	w := &walker{b: m.From, id: p.ID, maxEpoch: math.MaxUint64, maxGeneration: math.MaxUint64, skipEntries: true}
	if err = w.checkTombstone(ctx); err == nil {
		err = w.start(ctx, Position{}, 0)
	}
	// A restore begins at the checkpoint, or else at a clone's origin, whatever a later flatten says.
	_, inherits := w.snapshots.Origin()
	inherits = inherits || w.loaded == nil
	if err == nil {
		err = w.walk(ctx, math.MaxUint64, nil)
	}
	switch {
	case err == nil:
		p.table, p.remains = w.snapshots, w.attributes.SizeBytes == 0 && w.cut.Objects == 0
	case unreadable(err):
		p.Err = fmt.Errorf("the source is damaged: %w", err)
	default:
		return err
	}
	p.Name, p.LSN, p.LeftOut, p.end, p.checkpoint = w.attributes.Name, w.lsn, w.cut.Objects, w.pos, w.newest
	p.ancestry = &SnapshotTable{Ancestors: w.snapshots.Value().Ancestors, Inherits: inherits}
	complete, err := HasCopy(ctx, m.To, p.ID)
	s.source, p.first = w, !complete
	return err
}

func (s *wholeScope) checkListing(ctx context.Context, p *copyPlan, source map[string]objectstore.Info) error {
	// After two more checkpoints, or a purge, the listing may lack what the walk has seen.
	if newer, err := listCheckpoints(ctx, s.source.b, p.ID, p.checkpoint); err != nil {
		return err
	} else if len(newer) >= 2 {
		return p.vanish()
	}
	if err := s.source.checkTombstone(ctx); errors.Is(err, ErrPurged) {
		return errReplan
	} else if err != nil && !unreadable(err) {
		return err
	}
	prefix := diskPrefix(p.ID)
	for key := range source {
		if revision, isDisk := parsePosition(strings.TrimPrefix(key, prefix)); isDisk && !slices.Contains(s.disks, revision) {
			return errReplan // an import may have finished beyond the end of the walk
		}
	}
	return nil
}

func (*wholeScope) compared(p *copyPlan, _ map[string]objectstore.Info) map[string]objectstore.Info {
	return p.present
}

// covers takes all that is left of a damaged source.
func (*wholeScope) covers(p *copyPlan, key string) bool {
	laterCheckpoint := strings.HasPrefix(key, checkpointPrefix(p.ID)) && key > checkpointKey(p.ID, p.checkpoint)
	later := laterCheckpoint || p.isBeyondEnd(key)
	return p.Err != nil || !later
}

// tailScope covers what follows the copy's last object, for CatchUp. It does not read the source's
// log, so the source may lack objects that the copy has.
type tailScope struct {
	until Position // zero covers everything
	last  Position // of the copy's log
}

func (s *tailScope) readSource(ctx context.Context, m *Copier, p *copyPlan) error {
	newest, err := NewestCheckpoint(ctx, m.From, p.ID)
	if err != nil && !unreadable(err) { // otherwise CheckCopy finds out whether the log suffices
		return err
	}
	if s.last, p.inFlight = lastInLog(p.ID, p.present), s.until.IsZero(); newest == nil {
		return nil
	}
	if mayBeCollected := newest.Format >= Format3 && s.last.Before(newest.Position); mayBeCollected || len(p.tempFences) > 0 {
		p.checkpoint = newest.Position
	}
	if !s.until.IsZero() && s.until.Before(p.checkpoint) {
		s.until = p.checkpoint
	}
	return nil
}

// checkListing has nothing to check, because the caller of CatchUp holds collection.
func (*tailScope) checkListing(context.Context, *copyPlan, map[string]objectstore.Info) error {
	return nil
}

func (s *tailScope) compared(p *copyPlan, source map[string]objectstore.Info) map[string]objectstore.Info {
	ends := map[string]objectstore.Info{}
	for _, key := range []string{LogKey(p.ID, s.last), source[LogKey(p.ID, Position{Epoch: s.last.Epoch})].Key} {
		if o, found := p.present[key]; found {
			ends[key] = o
		}
	}
	return ends
}

func (s *tailScope) covers(p *copyPlan, key string) bool {
	if at := ParseKey(key).Log; !at.IsZero() {
		// An interrupted update may have left holes among the copy's last objects.
		settled := Position{Epoch: s.last.Epoch, Seq: s.last.Seq - min(s.last.Seq, mirrorParallel)}
		afterCopy := len(p.tempFences) > 0 || at.Seq == 0 || settled.Before(at)
		beforeEnd := s.until.IsZero() || at.Before(s.until)
		return afterCopy && beforeEnd
	}
	role, at := roleOf(p.ID, key)
	ofMap := role == RolePart || strings.HasPrefix(key, format.SnapshotPrefix(p.ID))
	forSnapshot := ofMap && at.Before(s.until)
	forCheckpoint := !p.checkpoint.IsZero() && !p.checkpoint.Before(at)
	return s.until.IsZero() || forSnapshot || forCheckpoint
}
