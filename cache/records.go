package cache

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// A restore needs two records besides the log: the wrapped data key and the settings. The owner has
// both in memory, so it stores them again when they are lost.

// ErrWrappedKeyLost means that the bucket has lost a wrapped data key, and storing it again failed.
var ErrWrappedKeyLost = errors.New("the wrapped data key is lost and cannot be stored again; do not restart this node")

// RepairKey replaces a missing or corrupt wrapped key. It makes no request unless this node has
// unwrapped a data key.
func (v *Volume) RepairKey(ctx context.Context) error {
	if !v.keys.Loaded() {
		return nil
	}
	if ok, err := volumelog.HasWrappedKey(ctx, v.bucket(), v.id); ok || err != nil {
		return err
	}
	if err := v.fenceIfSuperseded(ctx); errors.Is(err, volumelog.ErrPurged) {
		return err
	}
	if err := v.keys.Rewrap(ctx, v.bucket()); err != nil {
		err = fmt.Errorf("%w: %w", ErrWrappedKeyLost, err)
		v.event("error", "wrapped_key_lost", err.Error())
		return err
	}
	v.event("warning", "bucket_repaired", "the wrapped data key was missing or corrupt, and has been stored again")
	return nil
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
