package volume

import (
	"fmt"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

// pinAround calls store, which pins or unpins the entry. It reserves this node's cache space first,
// so that two volumes cannot be granted the same space.
func (v *Volume) pinAround(pinned bool, store func() error) error {
	engine, err := v.Served()
	if err != nil {
		return err
	}
	defer v.reconcile() // the worker undoes a change that was not stored
	v.pinning.Lock()
	defer v.pinning.Unlock()
	if pinned {
		if err := engine.SetPinned(true); err != nil {
			return api.Errorf(api.CodeConflict, "cannot pin volume %s: %w", v.Name(), err).Because(api.ReasonNoCacheSpace)
		}
	}
	if err = store(); err == nil && !pinned {
		err = engine.SetPinned(false)
	}
	return err
}

// applyPin makes the engine follow the catalogue. A volume that does not fit is served unpinned.
func (v *Volume) applyPin() (err error) {
	if v.set.opt.Witness {
		return nil
	}
	if !v.pinning.TryLock() {
		return nil // pinAround wakes the worker when it ends
	}
	defer v.pinning.Unlock()
	if engine := v.Engine(); engine != nil && engine.CacheStatus().Pinned != v.Entry().WantsPin() {
		if entry := v.latest(); entry != nil && entry.Deleting == nil {
			err = engine.SetPinned(entry.WantsPin())
		}
	}
	if err != nil && !v.pinFailed {
		v.set.opt.Events.Emit("warning", "volume_not_pinned", v.ID, fmt.Sprintf("cannot pin volume %s on this node: %v", v.Name(), err))
	}
	v.pinFailed = err != nil
	return err
}

func (v *Volume) describeCache(entry *catalog.Volume) api.VolumeCache {
	out := api.VolumeCache{Mode: api.CacheAuto}
	if entry.Pinned {
		out.Mode = api.CachePinned
	}
	engine := v.Engine()
	if engine == nil {
		return out
	}
	s := engine.CacheStatus()
	out.ResidentBytes, out.HitBytes, out.MissBytes = s.ResidentBytes, s.HitBytes, s.MissBytes
	out.ReadFetchedBytes = s.ReadFetchedBytes
	if read := s.HitBytes + s.MissBytes; read > 0 {
		out.HitRatio = new(float64(s.HitBytes) / float64(read))
	}
	if s.Prefetch != (cache.PrefetchStatus{}) {
		out.Prefetch = new(api.Prefetch(s.Prefetch))
	}
	if entry.WantsPin() && !v.set.opt.Witness { // checked now, because the disk may have failed or filled since
		if err := engine.CheckCacheSpace(v.size.Load()); err != nil {
			out.PinError = err.Error()
		}
	}
	return out
}
