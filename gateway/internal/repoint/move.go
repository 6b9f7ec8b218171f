package repoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const parallelCopies = 4

// reasonMoving marks a step's failure that passes once the volume's next owner serves it.
const reasonMoving = api.ReasonInProgress

var errChanged = api.Errorf(api.CodeConflict, "the volume changed owner or state during the command: retry").Because(reasonMoving)

// move is one node's work on one volume.
type move struct {
	*Service
	request api.RepointStep
	id      uuid.UUID
	term    uint64
	engine  *cache.Volume      // nil if the volume is not open
	from    objectstore.Bucket // nil if unreachable
	to      objectstore.Bucket
	mu      sync.Mutex // guards result while clones are copied
	result  api.Repointed
	clones  sync.Map // the UUIDs of those known to be in the copy
	release func()   // ends the hold of the mirror
	gap     bool     // the mirror lacks uploaded data, and the operator accepts that
}

func (m *move) run(ctx context.Context, step string) error {
	if step == stepOrigin {
		m.result.OriginEpoch = m.origin(ctx).Position.Epoch
		return nil
	}
	if step == stepProbe && m.request.AllowLoss {
		_, err := volumelog.Exists(ctx, m.to, m.id)
		return err
	} else if step == stepProbe {
		_, err := buckets.CheckRecords(ctx, m.to, m.id, buckets.DiskObstacles...)
		if err := cmp.Or(buckets.CheckLayout(ctx, m.to), err); err != nil {
			return err
		}
		found, err := volumelog.Exists(ctx, m.to, m.id)
		if err == nil && !found && m.uploaded().LSN > 0 {
			err = fmt.Errorf("%w: this node does not see the volume there; all nodes must share the bucket", volumelog.ErrBadCopy)
		}
		return err
	}
	state := m.Catalog.State()
	if !m.unchanged(&state) {
		return errChanged
	}
	if state.VolumeByID(m.id).InFirstImport() { // only an older node asks; the record of its end could go to the old bucket
		return api.Errorf(api.CodeConflict, "the volume is being imported: retry when that has finished, or delete the volume, with --lost if its bucket is lost")
	}
	if m.engine != nil && m.engine.Status().State == cache.StateFenced {
		return api.Errorf(api.CodeConflict, "the volume is fenced by a newer owner: delete it here first")
	}
	if m.engine != nil {
		defer m.engine.HoldCollection()() // or objects would vanish while they are copied
	}
	u, depth := m.uploaded(), volumelog.DepthHeaders
	m.holdMirror(ctx)
	m.findOldBucket(ctx)
	if m.from != nil && (m.request.Mirror || moved(ctx, &state, m.from, m.request.To)) {
		if _, err := m.copyMissing(ctx, m.id); err != nil && !m.request.Mirror {
			return err
		}
	}

	// Do the slow part while uploads still run.
	u.Ahead = nil
	if m.request.Verify {
		depth = volumelog.DepthPayloads
	} else if m.request.Mirror && m.from == nil { // there is no better copy, and the backlog is growing
		depth = volumelog.DepthListing
	}
	until := volumelog.Position{Epoch: max(u.Position.Epoch, 1), Seq: u.Position.Seq}
	if err := m.verify(ctx, u, until, depth); err != nil || step == stepPrepare {
		return err
	}
	if err := m.copyClones(ctx); err != nil {
		return err
	}

	resume := func() {}
	if m.engine != nil {
		var err error
		if resume, err = m.engine.PauseUploads(); err != nil {
			return err
		}
		m.result.BacklogBytes = m.engine.Status().DirtyBytes
	}
	m.holdMirror(ctx)
	name := state.VolumeByID(m.id).Name
	err := m.verify(ctx, m.uploaded(), volumelog.Position{}, volumelog.DepthTail)
	if err == nil && m.gap {
		err = m.bridgeGap(ctx, name)
	}
	if err == nil {
		err = m.copyClones(ctx)
	}
	if err == nil && m.engine != nil {
		err = m.engine.UpdateKeyIn(ctx, m.to)
	}
	if err == nil && !m.request.Mirror { // the copy is verified, and the mark would refuse a restore
		_, err = volumelog.ClearCopyMark(ctx, m.to, m.id)
	}
	if err == nil {
		err = m.commit()
	}
	if errors.Is(err, catalog.ErrUncertain) {
		release := m.release
		m.release = func() {}
		m.Go(func(ctx context.Context) {
			defer release()
			m.resolve(ctx, resume)
		})
		return fmt.Errorf("%w; uploads stay paused until the outcome is known", err)
	}
	if err == nil {
		m.result.Volumes = []string{name}
	}
	if err == nil && m.gap {
		m.resumeAfterGap(ctx, name, resume)
	} else {
		resume()
	}
	return err
}

// origin returns the snapshot that the volume was cloned from, if any.
func (m *move) origin(ctx context.Context) (parent volumelog.Ancestor) {
	if m.engine != nil && m.engine.Serving() == nil {
		parent, _ = m.engine.Origin()
	} else if table, err := volumelog.ReadSnapshotTable(ctx, m.to, m.id, nil); err == nil { // verify reports errors
		parent, _ = table.Origin()
	}
	return parent
}

// admitCopy limits the volumes that this node copies at a time, because each holds objects in memory.
func (s *Service) admitCopy(ctx context.Context) (release func(), err error) {
	s.initCopies.Do(func() { s.copies = make(chan struct{}, parallelCopies) })
	select {
	case s.copies <- struct{}{}:
		return func() { <-s.copies }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (m *move) uploaded() volumelog.Uploaded {
	if m.engine == nil {
		return volumelog.Uploaded{}
	}
	return m.engine.Uploaded()
}

// unchanged reports whether this node still owns the volume as it did when the step began.
func (m *move) unchanged(s *catalog.State) bool {
	owner, term := m.Fleet.Owner(m.id)
	return movable(s.VolumeByID(m.id), m.request.From) && owner == s.Node && term == m.term && m.Engine(m.id) == m.engine
}

// findOldBucket sets from if the old bucket is reachable and holds the volume.
func (m *move) findOldBucket(ctx context.Context) {
	if m.request.SourceLost {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, oldBucketTimeout)
	defer cancel()
	if from, err := m.Routes.Open(ctx, m.request.From); err == nil {
		if found, _ := volumelog.Exists(ctx, from, m.id); found {
			m.from = from
		}
	}
}

// verify catches the copy up from the old bucket, if that is reachable, and checks it.
func (m *move) verify(ctx context.Context, u volumelog.Uploaded, until volumelog.Position, depth volumelog.Depth) error {
	found, err := volumelog.Exists(ctx, m.to, m.id)
	if found {
		err = m.keepPins(ctx)
	}
	if err != nil {
		return err
	}
	if m.from != nil && (found || u.Blank()) { // a mistyped URL must not receive the whole volume
		release, err := m.admitCopy(ctx)
		if err != nil {
			return err
		}
		copied, err := volumelog.CatchUp(ctx, m.from, m.to, m.id, until)
		release()
		m.result.ObjectsCopied += copied
		if err != nil && !m.request.Mirror { // whose source may be half gone
			return err
		}
	}
	report, err := volumelog.Examine(ctx, m.to, m.id, volumelog.Need{Owner: &u, Depth: depth})
	if err = cmp.Or(err, report.LogErr()); err == nil && m.request.Mirror {
		err = report.Err(buckets.DiskObstacles...)
	}
	if errors.Is(err, volumelog.ErrBadCopy) && m.request.Mirror {
		return m.acceptGap(ctx, u, err)
	} else if errors.Is(err, volumelog.ErrBadCopy) {
		return fmt.Errorf("%w; check the URL, or copy the bucket again", err)
	}
	return err
}

// moved reports whether a volume has made the same move already. Then the URL is not mistyped, and
// "bucket copy" can no longer copy the whole bucket, because it refuses a newer destination.
func moved(ctx context.Context, s *catalog.State, from objectstore.Bucket, to string) bool {
	return slices.ContainsFunc(s.Volumes, func(v catalog.Volume) (found bool) {
		if v.Bucket == to {
			found, _ = volumelog.Exists(ctx, from, v.ID) // in doubt, verify refuses the copy
		}
		return found
	})
}

// copyMissing copies a volume that is newer than the copy, and reports whether the copy has it now.
func (m *move) copyMissing(ctx context.Context, id uuid.UUID) (bool, error) {
	if found, err := volumelog.HasCopy(ctx, m.to, id); found || err != nil || m.from == nil {
		return found, err
	}
	release, err := m.admitCopy(ctx)
	if err != nil {
		return false, err
	}
	defer release()
	copier := volumelog.Copier{From: m.from, To: m.to}
	done, err := copier.RunOn(ctx, id)
	m.mu.Lock()
	m.result.ObjectsCopied += int(copier.Objects.Load())
	m.mu.Unlock()
	for _, v := range done {
		err = cmp.Or(err, v.Err)
	}
	if err != nil {
		return false, err
	}
	return volumelog.HasCopy(ctx, m.to, id)
}

// copyClones makes sure that the copy has the volume's clones. The volume would take a missing one
// for an interrupted clone, cancel it, and collect its data.
func (m *move) copyClones(ctx context.Context) error {
	if m.engine == nil {
		return nil
	}
	state := m.Catalog.State()
	var clones []uuid.UUID
	for _, s := range m.engine.Snapshots() {
		clones = append(clones, s.Clones...)
	}
	return fleet.EachVolume(clones, parallelVolumes, func(id uuid.UUID) error {
		if _, known := m.clones.Load(id); known {
			return nil
		}
		switch found, err := m.copyMissing(ctx, id); {
		case err != nil:
			return fmt.Errorf("clone %s: %w", id, err)
		case found:
			m.clones.Store(id, nil)
		case m.from != nil:
			return api.Errorf(api.CodeConflict, "its clone %s is not finished: retry, or run \"isergate volume gc\" if the clone was interrupted", id)
		case movable(state.VolumeByID(id), m.request.From):
			return api.Errorf(api.CodeConflict, "the copy lacks its clone %s: retry when the old bucket is reachable", id)
		}
		return nil
	})
}

// commit records the new URL and applies it. It is idempotent.
func (m *move) commit() error {
	_, err := m.Catalog.Update(func(s *catalog.State) error {
		v := s.VolumeByID(m.id)
		if !m.unchanged(s) && (v == nil || v.Bucket != m.request.To) {
			return errChanged
		}
		v.Bucket = m.request.To
		return nil
	})
	m.Routes.Apply()
	if err == nil {
		m.Event("info", "bucket_repointed", m.id, fmt.Sprintf("bucket changed from %s to %s", m.request.From, m.request.To))
	}
	return err
}

// resolve repeats a commit of unknown outcome until it has a definite one. Until then an upload to
// either bucket could end up in the wrong one.
func (m *move) resolve(ctx context.Context, resume func()) {
	for {
		if err := m.commit(); err == nil || errors.Is(err, errChanged) {
			if m.gap && m.engine.EndEpoch(ctx) != nil {
				return
			}
			resume()
			return
		}
		if backoff.Sleep(ctx, time.Second) != nil {
			return
		}
	}
}
