package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// settingsState tracks the volume's settings record in the bucket. destager.mu guards it.
type settingsState struct {
	changes uint64 // changes of policy or name since the volume was opened
	stored  uint64 // how many of them the record reflects
	epoch   uint64 // of the record
	name    string // set by SetName; empty: the name that the volume was opened with
	summary string // of the record; empty if unknown. It is saved with the home map
}

func summarizeSettings(name string, p Policy) string {
	return fmt.Sprintf("%s %s %s %s", name, p.Ack, p.Flush, p.OnUnmet)
}

// resumeSettings finds a change that an earlier run did not upload, given the summary that it
// saved. Without one, nothing is taken to be pending. The volume is not registered yet.
func (v *Volume) resumeSettings(saved string) {
	s, now := &v.destage.settings, summarizeSettings(v.cfg.Name, v.cfg.Policy)
	if s.summary = cmp.Or(saved, now); s.summary != now {
		s.changes++
	}
}

// uploadAhead is how many objects may be uploaded beyond the first one that is not stored. A
// restore relies on it to tell a lost object from an interrupted upload. The factor keeps the
// other connections busy during one slow request.
func (e *Engine) uploadAhead() uint64 { return 2 * uint64(e.opt.DestageParallel) }

// policyChanged asks the destage loop to record the policy.
func (d *destager) policyChanged() {
	d.mu.Lock()
	d.settings.changes++
	d.mu.Unlock()
	d.wake()
}

// SetName renames the volume in its bucket; Wait(Object) covers it. Status and object headers keep
// the old name until the volume is reopened, because a retried upload must send the same bytes.
func (v *Volume) SetName(name string) {
	if d := &v.destage; name != v.name() {
		d.mu.Lock()
		d.settings.name = name
		d.mu.Unlock()
		d.policyChanged()
	}
}

func (v *Volume) name() string {
	v.mu.RLock()
	defer v.mu.RUnlock()
	v.destage.mu.Lock()
	defer v.destage.mu.Unlock()
	return cmp.Or(v.destage.settings.name, v.cfg.Name)
}

// syncSettings records the settings if the epoch is new or the policy has changed. The destage
// loop calls it before each upload, so the bucket never holds a write without its policy.
func (v *Volume) syncSettings(ctx context.Context) error {
	if v.settingsStored() {
		return nil
	}
	return v.retry(ctx, v.storeSettings)
}

// settingsStored reports whether the record is current, or the epoch is not open yet.
func (v *Volume) settingsStored() bool {
	d, w := &v.destage, v.home.writer.Load()
	d.mu.Lock()
	defer d.mu.Unlock()
	return w == nil || d.settings.epoch == w.Epoch() && d.settings.stored == d.settings.changes
}

func (v *Volume) storeSettings(ctx context.Context) error {
	d := &v.destage
	v.mu.RLock()
	d.mu.Lock()
	policy, changes := v.cfg.Policy, d.settings.changes
	d.mu.Unlock()
	v.mu.RUnlock()
	return v.putSettings(ctx, policy, changes)
}

func (v *Volume) putSettings(ctx context.Context, p Policy, changes uint64) error {
	d, name := &v.destage, v.name()
	err := v.home.writer.Load().PutSettings(ctx, volumelog.Settings{
		Name: name, Compress: v.compresses(),
		Ack: p.Ack.String(), Flush: p.Flush.String(), OnUnmet: p.OnUnmet.String(), UploadAhead: v.e.uploadAhead(),
	})
	if err != nil {
		return err
	}
	d.mu.Lock()
	d.settings.summary = summarizeSettings(name, p)
	d.mu.Unlock()
	// A cluster needs no saved summary: each epoch begins with a record that barriers wait for.
	if changes > 0 && !v.replicated {
		err := v.home.save(ctx)
		if err != nil {
			v.log.Warn("home map not saved after a change of settings", "err", err)
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.settings.stored, d.settings.epoch = changes, v.home.writer.Load().Epoch()
	d.changeLocked()
	return nil
}

// awaitSettings waits until the bucket has every policy change.
func (v *Volume) awaitSettings(ctx context.Context) error {
	s := &v.destage.settings
	return v.awaitDestage(ctx, func() bool { return s.stored == s.changes })
}

// awaitRestorable is awaitIntact that also waits for a volume without writes to reach its bucket.
func (v *Volume) awaitRestorable(ctx context.Context, lsn LSN) error {
	if err := v.awaitIntact(ctx, lsn); err != nil || lsn > 0 {
		return err
	}
	if err := v.awaitDestage(ctx, func() bool { return v.destage.settings.epoch != 0 }); err != nil {
		return fmt.Errorf("the volume's metadata may not be in the bucket yet: %w", err)
	}
	return nil
}

// storedPolicy returns the policy for a volume that is being restored, and a warning if that may
// differ from the policy it had.
func storedPolicy(ctx context.Context, cfg VolumeConfig, clustered bool) (p Policy, warning string, err error) {
	fallback := DefaultPolicy
	if clustered {
		fallback = ClusterPolicy
	}
	levels := func(p Policy) string { return fmt.Sprintf("ack=%s flush=%s", p.Ack, p.Flush) }
	unknown := func(why any) (Policy, string, error) {
		return fallback, fmt.Sprintf("the previous policy is unknown (%v); using the default, %s", why, levels(fallback)), nil
	}
	r, err := volumelog.ReadSettings(ctx, cfg.Bucket, cfg.ID)
	switch {
	case errors.Is(err, objectstore.ErrCorrupt), errors.Is(err, volumelog.ErrVersion):
		return unknown(err)
	case err != nil:
		return p, "", err
	case r == nil:
		return unknown("the bucket has no record of it")
	}
	err = errors.Join(p.Ack.UnmarshalText([]byte(r.Ack)), p.Flush.UnmarshalText([]byte(r.Flush)), p.OnUnmet.UnmarshalText([]byte(r.OnUnmet)))
	if err == nil {
		err = p.Validate(true)
	}
	if err != nil {
		return unknown(err)
	}
	was := p
	for _, level := range []*Level{&p.Ack, &p.Flush} {
		if *level == Quorum && !clustered {
			*level = Local
		}
	}
	switch {
	case p != was:
		warning = fmt.Sprintf("the previous policy, %s, needs a cluster; using the weaker %s", levels(was), levels(p))
	case r.Outdated:
		warning = fmt.Sprintf("the last owner did not record its policy; using %s, recorded at %s", levels(p), r.Time.Format(time.RFC3339))
	}
	return p, warning, nil
}
