package cache

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// openHome opens the home map as it was last saved.
func (v *Volume) openHome() error {
	if !v.followed {
		v.e.endFollower(v.id)
	}
	if err := v.home.Open(); err != nil {
		return err
	}
	v.tier.Resume(v.home.Saved())
	return nil
}

// homeLSN returns the last LSN that the home map holds.
func (v *Volume) homeLSN() LSN { return LSN(v.home.At().LSN) }

// clearHome empties a home map of which nothing is known.
func (v *Volume) clearHome() error {
	if err := v.e.checkMapSpace(0); err != nil {
		return err
	}
	v.mu.RLock()
	size := v.cfg.SizeBytes // a later size comes with the journal's records
	v.mu.RUnlock()
	v.tier.Reset(nil)
	return v.home.Clear(size)
}

// homeHost implements home.Host.
type homeHost struct{ v *Volume }

func (h homeHost) Stamp(meta *home.Meta) {
	v := h.v
	v.mu.RLock()
	meta.Epoch, meta.Generation, meta.Owner = v.epoch, v.generation, v.lastOwner
	if v.renewing { // a map that is ahead of the journal means lost writes
		meta.Epoch--
	}
	v.mu.RUnlock()
	meta.Incarnation, meta.Followed = v.e.journal.Incarnation(), v.followed
	meta.Lineage, meta.Settings = v.tier.Lineage(), v.destage.SettingsSummary()
	meta.Lost, meta.Journaled = v.lost.Load(), uint64(v.local.get().LSN)
}

func (h homeHost) Passed(lsn uint64)          { h.v.passed(LSN(lsn)) }
func (h homeHost) MapDamaged(err error) error { return h.v.homeDamaged(err) }

// cleanRecords is how many records leave the dirty map in one hold of the lock that commands need.
const cleanRecords = 128

// passed makes the records up to lsn clean, because the bucket and the home map have them.
func (v *Volume) passed(lsn LSN) {
	recs, charge := v.destage.Drop(uint64(lsn))
	var y fair.Yielder
	for step := range slices.Chunk(recs, cleanRecords) {
		v.mu.Lock()
		for i := range step {
			if p := &step[i]; p.IsWrite() {
				v.dirty.RemoveUpTo(p.Offset/sectorBytes, p.Length/sectorBytes, uint64(lsn))
			}
		}
		v.mu.Unlock()
		y.Step()
	}
	v.mu.Lock()
	v.snaps.storedLocked(v.home.At()) // after the loop: it ends the wait of lookups for a rollback
	v.fences = v.fences.since(v.home.At().Position.Epoch)
	v.mu.Unlock()
	v.assertClean(lsn)
	v.budget.release(charge)
	v.object.advance(lsn, time.Now())          // last, so that a waiter finds nothing dirty
	if rep, ok := v.replicator().(Waker); ok { // it tells the other replicas
		rep.Wake()
	}
	v.contractReached()
	v.e.space.wake()
}

// homeDamaged takes the volume out of service, and sees to it that the next start makes the
// home map anew from the bucket.
func (v *Volume) homeDamaged(cause error) error {
	err := fmt.Errorf("%w: %w: restart the gateway to rebuild the home map from the bucket", ErrDamaged, cause)
	if v.stop(StateFailed, err) {
		if err := v.e.home.Store.Drop(v.id); err != nil {
			v.log.Error("cannot delete the damaged home map", "err", err)
		}
	}
	return err
}

// withCompleteMap calls lookup when neither a reload nor a rollback is pending, and again if a
// reload began during the call. Every lookup whose result reaches an initiator goes through it.
func (v *Volume) withCompleteMap(p *work.Timeout, lookup func() error) error {
	for {
		if err := v.awaitRollback(p); err != nil {
			return err
		}
		if done, err := v.home.TryLookup(p, lookup); done {
			return err
		}
	}
}

// mapEntryBytes is an upper estimate of what an extent takes in the store of the home maps.
const mapEntryBytes = 32

// checkMapSpace returns homemap.ErrNoSpace unless the disk has room for a map of so many extents.
func (e *Engine) checkMapSpace(extents uint64) error {
	return e.checkStoreSpace(int64(min(extents, 1<<40)) * mapEntryBytes)
}

// spaceChecker is a homemap.Store that knows the free space of its disk.
type spaceChecker interface{ CheckSpace(bytes int64) error }

var _ spaceChecker = (*homemap.Badger)(nil)

func (e *Engine) checkStoreSpace(bytes int64) error {
	if s, ok := e.store.(spaceChecker); ok {
		return s.CheckSpace(bytes)
	}
	return nil
}

// finishCheckpoints writes the due checkpoints, which a shutdown would cancel. The log holds their
// data, so it gives up after CommandWait.
func (e *Engine) finishCheckpoints(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, e.opt.CommandWait)
	defer cancel()
	for _, v := range e.all() {
		if err := v.home.FinishCheckpoint(ctx); err != nil {
			v.log.Warn("no bucket checkpoint at the end of the drain", "err", err)
		}
	}
}

// layersKeepFree is what copies of layers leave to the pages, whose saves release the journal.
const layersKeepFree = 64 << 20

func (e *Engine) openLayers() error {
	checkSpace := func(bytes int64) error { return e.checkStoreSpace(bytes + layersKeepFree) }
	e.home.PrivateExtents = e.opt.PrivateMapExtents
	return e.home.OpenLayers(e.opt.FS, filepath.Join(e.opt.Dir, "layers"), e.opt.MapMemoryBytes/4, checkSpace, e.log)
}

// LayerStats counts the work on the layers of large maps since Open.
func (e *Engine) LayerStats() volumelog.LayerStats { return e.home.Layers.Stats() }
