package volume

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
)

// loadWait is how long a command waits for a snapshot's map before the initiator is told to retry.
const loadWait = 5 * time.Second

// snapshotUnit is the logical unit of a mapped snapshot. A snapshot never changes, so it has no
// owner: every node reads it from the bucket.
type snapshotUnit struct {
	lun    catalog.LUN
	unit   *scsi.LogicalUnit
	cancel context.CancelFunc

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
			u.cancel()
		}
	}
	s.snapshots = next
}

func (s *Set) snapshotUnit(id uuid.UUID) *snapshotUnit {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.snapshots[id]
}

func (s *Set) newSnapshotUnit(lun catalog.LUN) *snapshotUnit {
	ctx, cancel := context.WithCancel(s.ctx)
	u := &snapshotUnit{lun: lun, cancel: cancel, attempted: make(chan struct{})}
	u.unit, u.err = scsi.NewLogicalUnit(scsi.Options{
		Medium: u, Identity: scsi.Identity{UUID: lun.Unit()}, ReadOnly: true, Logger: s.opt.Logger.With("snapshot", lun.Snapshot.Name),
	})
	if u.err != nil {
		close(u.attempted)
	} else {
		s.Go(func(context.Context) { s.serveSnapshot(ctx, u) })
	}
	return u
}

// serveSnapshot keeps a snapshot open until ctx ends.
func (s *Set) serveSnapshot(ctx context.Context, u *snapshotUnit) {
	release, err := s.openSnapshot(ctx, u)
	u.err = err
	close(u.attempted)
	if err != nil && ctx.Err() == nil {
		s.opt.Events.Emit("error", "snapshot_not_opened", u.lun.Volume, fmt.Sprintf("cannot open the mapped snapshot %s; retrying: %v", u.lun.Snapshot.Name, err))
	}
	for pause := backoff.New(minRetry, maxRetry); err != nil; release, err = s.openSnapshot(ctx, u) {
		if pause.Wait(ctx) != nil {
			return
		}
	}
	<-ctx.Done()
	release()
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
		return errors.New("it was unmapped meanwhile")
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
