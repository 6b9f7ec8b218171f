package volume

import (
	"cmp"
	"context"
	"fmt"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/settings"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/iser/scsi"
)

// The unit attention MODE PARAMETERS CHANGED (SPC-4, 7.5).
const ascModeParameters, ascqModeParameters = 0x2A, 0x01

// contractChanged tells initiators to read the persistence contract again.
func (v *Volume) contractChanged() {
	v.Unit.RaiseUnitAttention(ascModeParameters, ascqModeParameters, nil)
}

// policy is the effective policy by the catalogue.
func (v *Volume) policy() cache.Policy {
	entry := v.Entry()
	return entry.Policy.Effective(entry.WriteThrough)
}

// edit turns a change of the volume's entry into a change of the catalogue.
func (v *Volume) edit(change func(*catalog.Volume)) func(*catalog.State) error {
	return v.tryEdit(func(entry *catalog.Volume) error { change(entry); return nil })
}

func (v *Volume) tryEdit(change func(*catalog.Volume) error) func(*catalog.State) error {
	return func(s *catalog.State) error {
		entry := s.VolumeByID(v.ID)
		if entry == nil {
			return v.errDeleted()
		}
		return change(entry)
	}
}

func (v *Volume) errDeleted() error {
	return api.Errorf(api.CodeConflict, "volume %s was deleted meanwhile", v.Name())
}

// latest returns the volume's entry in the newest catalogue, or nil.
func (v *Volume) latest() *catalog.Volume {
	state := v.set.opt.Catalog.State()
	return state.VolumeByID(v.ID)
}

// applySettings gives the engine the catalogue's name and policy, unless a change is in progress.
func (v *Volume) applySettings() error {
	v.policyFailed.Store(false)
	engine := v.Engine()
	if engine == nil {
		return nil
	}
	v.observeBucket()
	engine.SetName(v.Name())
	if on := v.Entry().Compress; engine.Encoding().Compress != on {
		engine.SetCompression(on)
	}
	if matches(engine, v.Entry()) || !v.settings.TryLock() {
		return nil
	}
	defer v.settings.Unlock()
	entry := v.latest() // Entry may predate a change that has just ended
	if entry == nil || matches(engine, entry) {
		return nil
	}
	v.WriteCache.Reconcile(entry)
	defer v.contractChanged()
	if err := setPolicy(engine, entry); err != nil {
		v.policyFailed.Store(true)
		return fmt.Errorf("cannot apply the volume's policy: %w", err)
	}
	return nil
}

func matches(engine *cache.Volume, entry *catalog.Volume) bool {
	now := engine.Status().Config
	return now.Policy == entry.Policy && now.DirtyBudget == entry.DirtyBudget && now.WriteThrough == entry.WriteThrough &&
		now.RecordedPolicy == recordedPolicy(entry)
}

func setPolicy(engine *cache.Volume, entry *catalog.Volume) error {
	engine.SetRecordedPolicy(recordedPolicy(entry))
	return engine.SetPolicy(entry.Policy, entry.DirtyBudget, entry.WriteThrough)
}

// recordedPolicy keeps a lowered quorum in the bucket, where the next restore finds it. An entry that
// is being restored has no policy yet.
func recordedPolicy(entry *catalog.Volume) cache.Policy {
	if wanted := entry.WantedPolicy(); wanted != entry.Policy && entry.Policy != (cache.Policy{}) {
		return wanted
	}
	return cache.Policy{}
}

// Change stores the settings of a patch in one commit, and applies them. Size and history are left out.
func (v *Volume) Change(site settings.Site, p settings.Patch) error {
	if p.SizeBytes, p.HistorySeconds = nil, nil; p == (settings.Patch{}) {
		return nil
	}
	change := func(entry *catalog.Volume) error { return p.Apply(site, entry) }
	store := func() error {
		if p.ChangesPolicy() {
			return v.changePolicy(change)
		}
		_, err := v.set.Update(v.tryEdit(change))
		return err
	}
	if p.Cache != nil {
		return v.pinAround(p.Pins(), store)
	}
	return store()
}

// changePolicy stores a change of the entry, and applies its Policy, DirtyBudget and WriteThrough.
func (v *Volume) changePolicy(change func(*catalog.Volume) error) error {
	engine, err := v.Served()
	if err != nil {
		return err
	}
	defer v.reconcile()
	v.settings.Lock()
	defer v.settings.Unlock()
	old := v.latest()
	if old == nil {
		return v.errDeleted()
	}
	changed := *old
	if err := change(&changed); err != nil {
		return err
	}
	if err := v.putPolicy(engine, old, &changed, change); err != nil {
		return err
	}
	if changed.Policy != old.Policy {
		v.contractChanged()
		v.set.opt.Events.Emit("info", "policy_changed", v.ID, fmt.Sprintf("volume %s: %s", old.Name, changed.Policy.SentenceOn(v.set.media(old))))
	}
	return nil
}

// putPolicy stores a weaker policy before it applies it, and a stronger one after. An unclean
// stop is judged by the catalogue, which must admit a loss for as long as one is possible.
func (v *Volume) putPolicy(engine *cache.Volume, old, changed *catalog.Volume, change func(*catalog.Volume) error) error {
	store := func() error {
		state, err := v.set.opt.Catalog.Update(v.tryEdit(change))
		v.WriteCache.Reconcile(state.VolumeByID(v.ID))
		return err
	}
	apply := func() error { return setPolicy(engine, changed) }
	if changed.Policy.Effective(changed.WriteThrough).Ack < old.Policy.Effective(old.WriteThrough).Ack {
		if err := store(); err != nil {
			return err
		}
		if err := apply(); err != nil {
			return fmt.Errorf("volume %s: the policy is stored but not applied yet: %w", old.Name, err)
		}
		return nil
	}
	err := apply()
	if err == nil {
		err = store()
	}
	if err != nil {
		return fmt.Errorf("cannot change the policy of volume %s: %w", old.Name, err)
	}
	return nil
}

// setWriteCache is an initiator's MODE SELECT of WCE. It is durable when it returns.
func (v *Volume) setWriteCache(enabled bool) error {
	if v.Engine() == nil || v.unlisted.Load() {
		return scsi.ErrNotReady
	}
	err := v.changePolicy(func(entry *catalog.Volume) error {
		entry.SetPolicy(entry.Policy, !enabled)
		return nil
	})
	if err == nil {
		v.set.opt.Logger.Info("write cache switched by initiator", "volume", v.Name(), "enabled", enabled)
	}
	return err
}

// Rename changes the volume's name.
func (v *Volume) Rename(ctx context.Context, name string) error {
	old := v.Name()
	if name == old {
		return nil
	}
	release, err := v.set.reserve(catalog.Volume{ID: uuid.New(), Name: name})
	if err != nil {
		return err
	}
	defer release()
	var renamed displaced
	if _, err := v.set.Update(func(s *catalog.State) error {
		if err := cmp.Or(rules.Allow(s.VolumeByID(v.ID), rules.Modify), checkStaysInScope(s, v.ID, name)); err != nil {
			return err
		}
		renamed = renameImport(s, name)
		if s.Volume(name) != nil {
			return errNameTaken(name)
		}
		return KeepSchedules(ctx, s, s.VolumeByID(v.ID), func() error {
			return v.edit(func(entry *catalog.Volume) { entry.Name = name })(s)
		})
	}); err != nil {
		return err
	}
	v.set.announceDisplaced(renamed)
	v.set.opt.Events.Emit("info", "volume_renamed", v.ID, fmt.Sprintf("volume %s was renamed to %s", old, name))
	return nil
}

// Resize grows the volume: first in the engine's log, then in the catalogue and for initiators.
func (v *Volume) Resize(ctx context.Context, size int64) error {
	engine, err := v.Served()
	if err != nil {
		return err
	}
	switch now := v.size.Load(); {
	case size < now:
		return api.Errorf(api.CodeInvalid, "volume %s is %s and cannot shrink, because its end may hold data", v.Name(), units.Size(now))
	case size == now && size <= v.Entry().SizeBytes: // after a crash, only the engine may have the size
		return nil
	case v.Entry().Trashed():
		return rules.Allow(v.Entry(), rules.Modify)
	}
	if err := engine.Resize(ctx, size); err != nil {
		return fmt.Errorf("cannot resize volume %s: %w", v.Name(), err)
	}
	reached("resize: logged")
	if _, err := v.set.Update(v.edit(func(entry *catalog.Volume) { entry.SizeBytes = max(entry.SizeBytes, size) })); err != nil {
		return err
	}
	v.set.opt.Events.Emit("info", "volume_resized", v.ID, fmt.Sprintf("volume %s was resized to %s", v.Name(), units.Size(size)))
	return nil
}

// grow presents a larger size to initiators.
func (v *Volume) grow(size int64) {
	for now := v.size.Load(); size > now; now = v.size.Load() {
		if v.size.CompareAndSwap(now, size) {
			v.Unit.CapacityChanged()
		}
	}
}
