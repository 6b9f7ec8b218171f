package cache

import (
	"time"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/journal"
)

// openHome opens the home map, with the volume as its host.
func (v *Volume) openHome() error {
	v.home.host = v
	if err := v.home.open(v.e.store, v.id, homemap.Options{Cache: v.e.mapCache}, v.log); err != nil {
		return err
	}
	v.tier.lineage.load(v.home.saved)
	v.setAncestry(v.home.saved.Snapshots)
	return nil
}

// clearHome empties a home map of which nothing is known.
func (v *Volume) clearHome() error {
	if err := v.e.checkMapSpace(0); err != nil {
		return err
	}
	v.mu.RLock()
	size := v.cfg.SizeBytes // a later size comes with the journal's records
	v.mu.RUnlock()
	v.resetTier(nil)
	return v.home.clear(size)
}

// stamp implements homeHost.
func (v *Volume) stamp(meta *homeMeta) {
	v.mu.RLock()
	meta.Epoch, meta.Generation, meta.Owner = v.epoch, v.generation, v.lastOwner
	if v.collection.rescuer.renewing { // a map that is ahead of the journal means lost writes
		meta.Epoch--
	}
	v.mu.RUnlock()
	meta.Incarnation = v.e.journal.Incarnation()
	meta.Lineage = v.tier.lineage.save()
	v.destage.mu.Lock()
	meta.Settings = v.destage.settings.summary
	v.destage.mu.Unlock()
	meta.Lost, meta.Journaled = v.lost.Load(), v.local.get().LSN
}

// passed implements homeHost: the records up to lsn stop being dirty.
func (v *Volume) passed(lsn LSN) {
	d := &v.destage
	d.mu.Lock()
	recs := d.dropLocked(lsn)
	d.mu.Unlock()

	var charge int64
	v.mu.Lock()
	v.snaps.storedLocked(v.home.position())
	for _, p := range recs {
		charge += p.charge
		switch p.rec.Kind {
		case journal.KindData, journal.KindZero, journal.KindSame:
			v.dirty.RemoveUpTo(p.rec.Offset/sectorBytes, p.rec.Length/sectorBytes, uint64(lsn))
		}
	}
	v.mu.Unlock()
	d.drained.Add(charge)
	v.budget.release(charge)
	v.object.advance(lsn, time.Now()) // last, so that a waiter finds nothing dirty
	v.contractReached()
	v.e.space.wake()
}
