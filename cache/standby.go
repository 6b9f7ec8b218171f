package cache

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Follower keeps the map and the working set of another site's volume on this node. It only reads the
// bucket, and has no journal records. Restoring the volume on this engine closes the follower and
// continues from its state. Safe for concurrent use.
type Follower struct {
	v *Volume // in state standby, and not registered

	using    sync.RWMutex // shared while the map is used; Close takes it to wait for that
	catching sync.Mutex   // one CatchUp at a time
	closed   sync.Once
}

// FollowerStatus says how far a Follower has read its volume's log.
type FollowerStatus struct {
	LSN         LSN       // 0 while a checkpoint is being loaded
	Time        time.Time // of that write, by its owner's clock
	Generation  uint64
	CachedBytes int64

	WorkingSetBytes int64 // of the list that WarmWorkingSet has read
	WorkingSetLate  bool  // the revision that it was given has not arrived yet, as in a mirror
}

// Follow opens a follower at the state that an earlier one saved. It makes no request. Only the ID,
// the name and the bucket of cfg are used.
func (e *Engine) Follow(cfg VolumeConfig) (*Follower, error) {
	v, err := e.newVolume(VolumeConfig{ID: cfg.ID, Name: cfg.Name, Bucket: cfg.Bucket, SizeBytes: minVolumeBytes, BlockSize: blockBytes, Policy: DefaultPolicy})
	if err != nil {
		return nil, err
	}
	v.followed, v.snaps.readOnly = true, true
	opening := v.down.Load()
	f := &Follower{v: v}
	f.using.Lock()
	if err = e.addFollower(f); err == nil {
		err = v.openHome()
	}
	if saved := v.home.Saved(); err == nil && saved.Followed {
		v.generation = saved.Generation
		v.grow(saved.Size)
	} else if err == nil {
		err = v.clearHome()
	}
	v.down.CompareAndSwap(opening, &work.Outage{State: work.Standby, Err: ErrStandby}) // from here on the map may be saved
	f.using.Unlock()
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

func (e *Engine) addFollower(f *Follower) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch id := f.v.id; {
	case e.closed:
		return ErrClosed
	case e.volumes[id] != nil || e.followers[id] != nil:
		return fmt.Errorf("volume %s is open on this node already", id)
	case e.replayed[id] != nil && e.replayed[id].needed():
		return fmt.Errorf("volume %s is in this node's journal, with writes that the bucket may lack", id)
	}
	e.followers[f.v.id] = f
	return nil
}

// endFollower closes the follower of a volume, if there is one.
func (e *Engine) endFollower(id uuid.UUID) {
	e.mu.Lock()
	f := e.followers[id]
	e.mu.Unlock()
	if f != nil {
		f.Close()
	}
}

// use runs work on the map. Close interrupts it, and it then returns ErrClosed.
func (f *Follower) use(ctx context.Context, work func(context.Context) error) error {
	f.using.RLock()
	defer f.using.RUnlock()
	if err := f.v.over(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(meter.WithDefaultJob(ctx, meter.Standby))
	defer cancel()
	defer context.AfterFunc(f.v.ctx, cancel)()
	err := work(ctx)
	if err != nil && f.v.over() != nil {
		return f.v.over()
	}
	return err
}

// CatchUp applies the log to its end and saves the map. After an error that Is
// volumelog.ErrDiverged nothing was applied: the caller can only Drop the follower and start anew.
func (f *Follower) CatchUp(ctx context.Context) error {
	f.catching.Lock()
	defer f.catching.Unlock()
	return f.use(ctx, func(ctx context.Context) error {
		v := f.v
		if err := v.checkFollowed(ctx); err != nil {
			return err
		}
		at, t := v.home.At(), v.takeOver()
		t.following = ctx
		replay := t.replay()
		replay.Apply = func(h *volumelog.Header) error {
			v.tier.Learn(h) // also without data: checkFollowed needs the writer of the map's position
			return t.apply(h)
		}
		_, err := volumelog.FollowAll(ctx, v.home.Bucket, v.id, at.Position, at.LSN, replay)
		t.load.Finish()
		v.tier.Rewarm()
		v.grow(v.home.At().Size)
		_, saveErr := v.home.SaveUnless(ctx, func(saved home.Meta) bool {
			now := v.home.At()
			return saved.Position == now.Position && saved.Loading == now.Loading
		})
		return errors.Join(err, saveErr)
	})
}

// checkFollowed returns volumelog.ErrDiverged unless the bucket holds the history of a followed map.
func (v *Volume) checkFollowed(ctx context.Context) error {
	at := v.home.At()
	if at.Position.IsZero() {
		return nil
	}
	own := home.LastTerm(v.tier.Lineage(), v.ownership().Generation)
	l, err := volumelog.ReadLineage(ctx, v.home.Bucket, v.id, at.Position.Epoch)
	if err != nil {
		return err
	} else if own.Epoch != at.Position.Epoch {
		return fmt.Errorf("%w: the map does not name the writer of epoch %d", volumelog.ErrDiverged, at.Position.Epoch)
	}
	if err := l.Require(own.At(at.LSN)); err != nil {
		return fmt.Errorf("%w: %w", volumelog.ErrDiverged, err)
	}
	return nil
}

// resumeFollowed has a restore continue from a follower's map, and clears any other map.
func (v *Volume) resumeFollowed(ctx context.Context, o *volumelog.RestoreOptions) error {
	saved := v.home.Saved()
	if !saved.Followed || saved.Position.IsZero() || o.AllowLoss {
		return v.clearHome()
	}
	v.mu.Lock()
	v.generation = saved.Generation
	v.mu.Unlock()
	err := v.checkFollowed(ctx)
	if errors.Is(err, volumelog.ErrDiverged) {
		return v.clearHome()
	}
	o.From, o.FromLSN, o.FromSnapshots = saved.Position, saved.LSN, saved.Snapshots
	return err
}

// WarmWorkingSet is Volume.WarmWorkingSet. After CatchUp, it fetches overwritten lines again.
func (f *Follower) WarmWorkingSet(ctx context.Context, revision uint64) (more bool, err error) {
	err = f.use(ctx, func(ctx context.Context) error {
		more, err = f.v.tier.WarmSet(ctx, revision)
		return err
	})
	return more, err
}

// Warm is Volume.Warm: it caches lines that are hot on the volume's owner.
func (f *Follower) Warm(ctx context.Context, lines []uint32) (more bool, err error) {
	err = f.use(ctx, func(ctx context.Context) error {
		f.v.tier.Settle(ctx) // overwritten lines must count as missing
		f.v.tier.ExpireWarm()
		more, err = f.v.tier.Warm(ctx, lines)
		more = err == nil && (more || f.v.tier.ExpireWarm())
		return err
	})
	return more, err
}

// Status does no I/O.
func (f *Follower) Status() FollowerStatus {
	at := f.v.home.At()
	bytes, late := f.v.tier.WarmStatus()
	return FollowerStatus{LSN(at.LSN), at.Time, f.v.ownership().Generation, f.v.tier.Status().ResidentBytes, bytes, late}
}

// Close keeps the saved map and the cached data. It is idempotent.
func (f *Follower) Close() { _ = f.close(false) }

// Drop is Close that deletes them. It has no effect on a closed follower, whose map may be in use.
func (f *Follower) Drop() error { return f.close(true) }

func (f *Follower) close(drop bool) (err error) {
	f.closed.Do(func() {
		v, e := f.v, f.v.e
		v.close()
		f.using.Lock()
		defer f.using.Unlock()
		if m := v.home.Map; m != nil && drop {
			v.tier.Drop()
			err = v.home.DropMap()
		} else if m != nil {
			err = v.home.CloseMap()
		}
		e.mu.Lock()
		defer e.mu.Unlock()
		if e.followers[v.id] == f {
			delete(e.followers, v.id)
		}
	})
	return err
}

// DropFollowed deletes the saved state of every closed follower whose volume keep rejects.
func (e *Engine) DropFollowed(keep func(uuid.UUID) bool) error {
	ids, err := e.store.Volumes()
	for _, id := range ids {
		if !keep(id) {
			err = errors.Join(err, e.dropFollowed(id))
		}
	}
	return err
}

func (e *Engine) dropFollowed(id uuid.UUID) error {
	e.mu.Lock()
	open := e.volumes[id] != nil || e.followers[id] != nil || e.readers[id] != nil
	e.mu.Unlock()
	if open {
		return nil
	}
	saved, err := home.ReadSaved(&e.home, id, e.log)
	if err != nil || !saved.Followed {
		return err
	}
	e.tier.Forget(e.ctx, id)
	return e.home.Store.Drop(id)
}
