package cache

import (
	"context"
	"errors"
	"strings"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// A restore needs two records besides the log: the wrapped data key and the settings. The owner has
// both in memory, so it stores them again when they are lost.

// ErrWrappedKeyLost means that the bucket has lost a wrapped data key, and storing it again failed.
var ErrWrappedKeyLost = volumelog.ErrKeyNotStored

// RepairKey replaces a wrapped key that is missing or corrupt, or that this node cannot unwrap. It
// makes no request unless this node has unwrapped a data key. A former owner changes nothing.
func (v *Volume) RepairKey(ctx context.Context) error {
	term, err := v.Term()
	if err != nil {
		return nil // the next owner to open an epoch stores the key
	}
	reported := v.damage.state.Load().key != ""
	replaced, err := v.keys.Repair(ctx, v.bucket(), term)
	lost := errors.Is(err, ErrWrappedKeyLost)
	if lost || err == nil && reported {
		v.updateDamage(func(s *damageState) {
			if s.key = ""; lost {
				s.key = err.Error()
			}
		})
	}
	switch {
	case replaced:
		v.event("warning", "bucket_repaired", "the wrapped data key was missing, corrupt or wrapped with an unknown master key, and has been stored again")
	case lost && !reported:
		v.event("error", "wrapped_key_lost", err.Error())
	case errors.Is(err, volumelog.ErrFenced):
		if err = v.explainFenced(ctx, err); !errors.Is(err, volumelog.ErrPurged) {
			return nil
		}
	}
	return err
}

// RepairRecords is RepairKey that also replaces lost settings. It fails for a locked volume.
func (v *Volume) RepairRecords(ctx context.Context) error {
	if err := v.locked(); err != nil {
		return err
	}
	return v.inWatcher(ctx, func(ctx context.Context) error {
		if err := v.RepairKey(ctx); err != nil {
			return err
		}
		return v.repairSettings(ctx)
	})
}

func (v *Volume) repairSettings(ctx context.Context) error {
	d := &v.destage
	state := func() settingsState {
		d.mu.Lock()
		defer d.mu.Unlock()
		return d.settings
	}
	s := state()
	if s.epoch == 0 || s.stored != s.changes {
		return nil // a record is about to be written
	}
	r, err := volumelog.ReadSettings(ctx, v.bucket(), v.id)
	if err != nil && !isUnreadable(err) {
		return err
	}
	if state() != s || r != nil && (r.Epoch > s.epoch || strings.Join([]string{r.Name, r.Ack, r.Flush, r.OnUnmet}, " ") == s.summary && r.Compress == v.compresses()) {
		return nil
	}
	d.policyChanged()
	if err := v.awaitSettings(ctx); err != nil {
		return err
	}
	v.event("warning", "bucket_repaired", "the settings record was missing or corrupt, and has been stored again")
	return nil
}
