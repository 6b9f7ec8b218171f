package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// following is what the Replicator has asked of a replica's home map.
type following struct {
	mu     sync.Mutex
	stored LSN      // the owner says that the bucket has everything up to here
	load   *loading // the home map is to be brought up to there first

	restored uint64 // the epoch of the restore with which the cluster got the volume, or 0; set before any load

	readBucket time.Time // when follow last did; only it uses this

	inPlace atomic.Int64 // objects in a row that were cached without reading their payload
}

// inPlaceObjects in a row show that a replica will hardly read the payloads that it receives.
const inPlaceObjects = 8

// needsPayloads reports whether received payloads should stay in memory for admitFollowed.
func (f *following) needsPayloads() bool { return f.inPlace.Load() < inPlaceObjects }

type loading struct {
	lsn    LSN
	loaded func(lsn LSN, epoch uint64)
}

// SetFirstEpoch names the cluster's first epoch of the volume. Call it before Load. If the volume was
// restored, a load then counts only if the bucket has that restore.
func (r *Replica) SetFirstEpoch(epoch uint64) {
	if epoch > lineage.MinSkip {
		r.v.follower.restored = epoch - 1
	}
}

// behind reports whether the owner has uploaded more than this replica has followed.
func (f *following) behind(followed LSN) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.stored > followed
}

// HeaderSource is a Replicator that can ask the owner for the headers of its uploads. It returns
// none if the owner does not have them, or does not answer.
type HeaderSource interface {
	Headers(ctx context.Context, from volumelog.Position) [][]byte
}

// Headers returns the encoded headers of objects that this node has recently uploaded, from a
// position on, until they exceed limit bytes. The caller must not change them.
func (r *Replica) Headers(from volumelog.Position, limit int) [][]byte {
	return r.v.home.Headers(from, limit)
}

// bucketCheckEvery is how often a replica that follows uploads reads them from the bucket, so that
// its own trouble with the bucket shows before a failover.
const bucketCheckEvery = 10 * time.Minute

// fromOwner brings the home map towards lsn without requests to the bucket. It reports false if the
// caller must read the bucket instead.
func (f *following) fromOwner(ctx context.Context, v *Volume, lsn LSN) bool {
	source, ok := v.replicator().(HeaderSource)
	at := v.home.At()
	if !ok || time.Since(f.readBucket) > bucketCheckEvery || at.Loading || v.destage.Failure().Err != nil {
		return false
	}
	err := volumelog.FollowHeaders(ctx, v.home.Bucket, v.id, at.Position, at.LSN, uint64(lsn), source.Headers(ctx, at.Position), v.takeOver().replay())
	v.grow(v.home.At().Size)
	return errors.Is(err, volumelog.ErrNotReached) || err == nil && v.home.At().LSN > at.LSN
}

// follow keeps the home map up to date while another node destages, until ctx ends.
func (v *Volume) follow(ctx context.Context) {
	f, untilRepaired := &v.follower, backoff.New(time.Second, 30*time.Second)
	for ctx.Err() == nil && v.over() == nil {
		f.mu.Lock()
		load, stored := f.load, f.stored
		f.load = nil
		f.mu.Unlock()
		v.dropHome()
		if load == nil && v.unwrapAhead(ctx) != nil {
			return
		}
		local, home := v.local.get().LSN, v.homeLSN()
		switch {
		case load != nil:
			epoch, err := f.loadOwn(ctx, v, load.lsn)
			if err == nil {
				err = v.persistHome(ctx, epoch)
			}
			if at := v.homeLSN(); err == nil {
				if at >= load.lsn {
					v.tier.ResolveDoubts(ctx, math.MaxUint64) // the bucket may never get the void records
					load.loaded(at, epoch)
					continue
				}
				err = fmt.Errorf("the bucket ends at LSN %d, but LSN %d is required: %w", at, load.lsn, ErrDamaged)
			}
			if errors.Is(err, ErrDamaged) {
				v.log.Warn("a replica cannot be loaded yet", "err", err)
			}
			f.mu.Lock()
			if f.load == nil {
				f.load = load
			}
			f.mu.Unlock()
			pause := time.Second
			if errors.Is(err, errLacksRestore) {
				pause = untilRepaired.Next()
			}
			if backoff.Sleep(ctx, pause) != nil {
				return // the next role that follows goes on with it
			}
			continue
		case min(stored, local) > home:
			if f.fromOwner(ctx, v, min(stored, local)) {
				if v.homeLSN() > home {
					continue
				}
				break // the next object ends after this node's records
			}
			if _, err := v.approach(ctx, min(stored, local)); err != nil {
				continue // it was tried until it cannot help
			}
			if f.readBucket = time.Now(); v.homeLSN() > home {
				continue
			}
		}
		select {
		case <-ctx.Done():
		case <-v.destage.Woken():
		}
	}
}

// loadAtLeast brings the home map up to lsn or further. A first load stops at lsn if it can: finding
// the end of the log takes many round trips, for which a new clone would wait.
func (v *Volume) loadAtLeast(ctx context.Context, lsn LSN) (epoch uint64, err error) {
	if v.homeLSN() == 0 && lsn > 0 {
		if epoch, err = v.approach(ctx, lsn); err != nil || v.homeLSN() >= lsn {
			return epoch, err
		}
	}
	return v.approach(ctx, math.MaxUint64) // all that the bucket has was committed, and a checkpoint may be all that it has
}

// loadOwn is loadAtLeast that also checks that the log leads from the map to the volume's restore. After
// a rollback of the bucket, the former site may have supplied the same LSNs.
func (f *following) loadOwn(ctx context.Context, v *Volume, lsn LSN) (epoch uint64, err error) {
	if f.restored == 0 {
		return v.loadAtLeast(ctx, lsn)
	}
	if newest, err := volumelog.NewestWriter(ctx, v.home.Bucket, v.id); err != nil || newest == nil || newest.Epoch < f.restored {
		return 0, cmp.Or(err, errLacksRestore)
	}
	if epoch, err = v.loadAtLeast(ctx, lsn); err != nil {
		return 0, err
	}
	at, restore := v.home.At(), volumelog.Receipt{Volume: v.id, Position: volumelog.Position{Epoch: f.restored, Seq: 1}}
	err = restore.CheckRest(ctx, v.home.Bucket, volumelog.State{Position: at.Position, LSN: at.LSN})
	if errors.Is(err, volumelog.ErrGap) && backoff.Sleep(ctx, time.Minute) == nil { // its successor downloads the map again
		v.stop(StateFailed, fmt.Errorf("%w, because its map may be the former site's: %w", errEvicted, err))
	}
	return epoch, err
}

// dropHome gives up records that the home map has already: a log that begins anew brings them again.
func (v *Volume) dropHome() {
	at := v.homeLSN()
	if first, ok := v.destage.First(); ok && LSN(first) <= at && at <= v.local.get().LSN {
		v.passed(at)
	}
}

// persistHome makes the home map durable, with the epoch that it is of at least.
func (v *Volume) persistHome(ctx context.Context, epoch uint64) error {
	v.mu.Lock()
	v.epoch = max(v.epoch, epoch)
	v.mu.Unlock()
	return v.home.Save(ctx)
}

// approach applies the objects in the bucket that end at or before lsn to the home map, and returns
// the epoch that it has reached.
func (v *Volume) approach(ctx context.Context, lsn LSN) (epoch uint64, err error) {
	err = v.destage.Retry(ctx, func(ctx context.Context) error {
		at, t := v.home.At(), v.takeOver()
		t.following = ctx
		state, err := volumelog.Follow(ctx, v.home.Bucket, v.id, at.Position, at.LSN, uint64(lsn), t.replay())
		if err != nil && !errors.Is(err, volumelog.ErrNotReached) {
			return err
		}
		t.load.Finish()
		if at := v.homeLSN(); at > v.object.get().LSN { // a checkpoint was all that there was
			v.passed(at)
		}
		if err == nil && LSN(state.LSN) > v.homeLSN() {
			v.home.Advance(state.Position, state.LSN, state.Time) // a checkpoint may be all that was replayed
		}
		v.tier.ResolveDoubts(ctx, uint64(v.homeLSN()))
		epoch = v.home.At().Position.Epoch
		v.grow(v.home.At().Size)
		return nil
	})
	return epoch, err
}
