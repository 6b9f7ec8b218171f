package volume

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/objectstore"
)

// loadWait is how long a command waits for a snapshot's map before the initiator is told to retry.
const loadWait = 5 * time.Second

var errUnmapped = errors.New("it was unmapped meanwhile")

// snapshotUnit is the logical unit of a mapped snapshot. A snapshot never changes, so it has no
// owner: every node reads it from the bucket.
type snapshotUnit struct {
	lun     catalog.LUN
	unit    *scsi.LogicalUnit
	term    *jobs.Term // ends when it is unmapped
	opening jobs.Task

	reader    atomic.Pointer[cache.SnapshotReader]
	attempted chan struct{} // closed after the first attempt to open the snapshot
	err       error         // of that attempt
}

// reconcileSnapshots keeps a unit for each mapped snapshot.
func (s *Set) reconcileSnapshots(state *catalog.State) {
	next := map[uuid.UUID]*snapshotUnit{}
	for _, t := range state.Targets {
		for _, lun := range t.LUNs {
			if id := lun.Unit(); lun.IsSnapshot() && next[id] == nil {
				if next[id] = s.snapshotUnit(id); next[id] == nil {
					next[id] = s.newSnapshotUnit(lun)
				}
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, u := range s.snapshots {
		if next[id] == nil {
			go u.term.End()
		}
	}
	s.snapshots = next
}

func (s *Set) snapshotUnit(id uuid.UUID) *snapshotUnit {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.snapshots[id]
}

// newSnapshotUnit keeps a snapshot open until the unit's term ends.
func (s *Set) newSnapshotUnit(lun catalog.LUN) *snapshotUnit {
	u := &snapshotUnit{lun: lun, term: s.term.For(jobs.Subject{Volume: lun.Volume.String()}), attempted: make(chan struct{})}
	var first sync.Once
	var invalid error
	u.unit, invalid = scsi.NewLogicalUnit(scsi.Options{
		Medium: u, Identity: scsi.Identity{UUID: lun.Unit()}, ReadOnly: true, Logger: s.opt.Logger.With("snapshot", lun.Snapshot.Name),
	})
	u.term.Defer(func() { first.Do(func() { u.err = errUnmapped; close(u.attempted) }) })
	u.opening.Raise()
	u.term.Add(&u.opening, jobs.Job{Name: "snapshot-open", Retry: minRetry, MaxRetry: maxRetry, Run: func(ctx context.Context) error {
		release, err := func() {}, invalid
		if err == nil {
			release, err = s.openSnapshot(ctx, u)
		}
		if err == nil {
			u.term.Defer(release)
		}
		first.Do(func() {
			u.err = err
			if close(u.attempted); err != nil && ctx.Err() == nil {
				s.opt.Events.Emit("error", "snapshot_not_opened", lun.Volume, fmt.Sprintf("cannot open the mapped snapshot %s; retrying: %v", lun.Snapshot.Name, err))
			}
		})
		return err
	}})
	return u
}

func (s *Set) openSnapshot(ctx context.Context, u *snapshotUnit) (release func(), err error) {
	bucket, err := s.snapshotBucket(ctx, u.lun)
	if err != nil {
		return nil, err
	}
	open := s.opt.Engine.OpenSnapshot
	if u.lun.IsDrill() { // it must test the bucket, not this node's cache
		open = s.opt.Engine.OpenSnapshotIsolated
	}
	reader, err := open(ctx, bucket, u.lun.Volume, u.lun.Snapshot.ID.String())
	if err != nil {
		return nil, errors.Join(err, bucket.Close())
	}
	u.reader.Store(reader)
	return func() {
		u.reader.Store(nil)
		reader.Close()
		_ = bucket.Close() // it was only read
	}, nil
}

func (s *Set) snapshotBucket(ctx context.Context, lun catalog.LUN) (objectstore.Bucket, error) {
	if lun.IsDrill() {
		return s.opt.Buckets.OpenReadOnly(ctx, lun.Snapshot.Bucket)
	}
	state := s.opt.Catalog.State()
	if entry := state.VolumeByID(lun.Volume); entry != nil {
		return s.opt.Routes.Of(ctx, entry.ID, entry.Bucket)
	}
	return nil, errors.New("its volume is deleted")
}

// AwaitSnapshot waits for this node's first attempt to open a mapped snapshot.
func (s *Set) AwaitSnapshot(ctx context.Context, lun catalog.LUN) error {
	u := s.snapshotUnit(lun.Unit())
	if u == nil {
		return errUnmapped
	}
	select {
	case <-u.attempted:
	case <-ctx.Done():
		return ctx.Err()
	}
	if u.reader.Load() == nil {
		return u.err
	}
	return nil
}

// OpenSnapshot opens the snapshot that lun describes, which need not be mapped.
func (s *Set) OpenSnapshot(ctx context.Context, lun catalog.LUN) (_ SnapshotBlocks, release func(), err error) {
	u := &snapshotUnit{lun: lun}
	release, err = s.openSnapshot(ctx, u)
	return u, release, err
}

func (u *snapshotUnit) open(ctx context.Context) (*cache.SnapshotReader, error) {
	if u.reader.Load() == nil {
		scsi.WillWait(ctx)
		select {
		case <-u.attempted:
		case <-time.After(loadWait):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	if r := u.reader.Load(); r != nil {
		return r, nil
	}
	return nil, scsi.ErrStarting
}

func (u *snapshotUnit) Geometry() scsi.Geometry {
	return geometry(u.lun.Snapshot.SizeBytes, u.lun.Snapshot.BlockSize)
}

func (*snapshotUnit) Contract() scsi.Contract {
	return scsi.Contract{Ack: scsi.Level(cache.Object), Flush: scsi.Level(cache.Object), Met: true}
}

func (u *snapshotUnit) Read(ctx context.Context, e scsi.Extent) (scsi.Borrowed, error) {
	r, err := u.open(ctx)
	if err != nil {
		return nil, err
	}
	block := uint64(u.lun.Snapshot.BlockSize)
	b, err := r.Read(ctx, int64(e.LBA*block), int64(e.Blocks*block))
	if err != nil {
		return nil, toSCSI(err)
	}
	return b, nil
}

var _ scsi.ReadyMedium = (*snapshotUnit)(nil)

// Ready is medium.Ready for a snapshot. It waits only while the snapshot is being opened.
func (u *snapshotUnit) Ready(ctx context.Context) error {
	r, err := u.open(ctx)
	if err != nil {
		return err
	}
	return toSCSI(r.Volume().Serving())
}

func (u *snapshotUnit) Mapped(ctx context.Context, lba, max uint64) (bool, uint64, error) {
	r, err := u.open(ctx)
	if err != nil {
		return false, 0, err
	}
	block := uint64(u.lun.Snapshot.BlockSize)
	mapped, n, err := r.Mapped(ctx, int64(lba*block), int64(max*block))
	return mapped, uint64(n) / block, toSCSI(err)
}

func (*snapshotUnit) Flush(context.Context) error               { return nil }
func (*snapshotUnit) SetWriteCache(context.Context, bool) error { return cache.ErrReadOnly }

func (*snapshotUnit) Reserve(context.Context, scsi.Extent) (scsi.Landing, error) {
	return nil, cache.ErrReadOnly
}

func (*snapshotUnit) Deallocate(context.Context, []scsi.Extent, bool) error { return cache.ErrReadOnly }

func (*snapshotUnit) WriteSame(context.Context, scsi.Extent, []byte, bool) error {
	return cache.ErrReadOnly
}
