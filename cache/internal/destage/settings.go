package destage

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Settings are what a restore needs to know of a volume besides its data.
type Settings struct {
	Name                string
	Ack, Flush, OnUnmet string
	RecoveryPoint       time.Duration
	Compress            bool
}

// summary is saved with the home map, so its form must not change.
func (s Settings) summary() string {
	words := []string{s.Name, s.Ack, s.Flush, s.OnUnmet}
	if s.RecoveryPoint != 0 {
		words = append(words, s.RecoveryPoint.String())
	}
	return strings.Join(words, " ")
}

// settingsState tracks the settings record in the bucket.
type settingsState struct {
	Settings
	changes uint64 // since the volume was opened
	stored  uint64 // how many of them the record reflects
	epoch   uint64 // of the record
	record  string // its summary; empty if unknown
}

// Settings returns the current settings.
func (d *Destager) Settings() Settings {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.settings.Settings
}

// ChangeSettings applies change, with the destager locked, and has the loop store any difference.
func (d *Destager) ChangeSettings(change func(*Settings)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	old := d.settings.Settings
	if change(&d.settings.Settings); d.settings.Settings != old {
		d.settings.changes++
		d.Wake()
	}
}

// RewriteSettings has the loop store the settings again.
func (d *Destager) RewriteSettings() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.settings.changes++
	d.Wake()
}

// SettingsSummary describes the record in the bucket, for ResumeSettings.
func (d *Destager) SettingsSummary() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.settings.record
}

// ResumeSettings finds a change that an earlier run did not upload, given the summary that it
// saved. Without one, no change is taken to be pending.
func (d *Destager) ResumeSettings(saved string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	s := &d.settings
	if s.record = cmp.Or(saved, s.summary()); s.record != s.summary() {
		s.changes++
	}
}

// RestoreSettings sets the settings of a restored volume, and makes one attempt to store record.
func (d *Destager) RestoreSettings(ctx context.Context, current, record Settings) error {
	d.mu.Lock()
	d.settings.Settings = current
	d.mu.Unlock()
	return d.putSettings(ctx, record, 0)
}

// uploadAhead is how many objects may be uploaded beyond the first one that is not stored. A
// restore relies on it to tell a lost object from an interrupted upload. It is a promise for the
// whole epoch, so it covers the greatest width.
func (d *Destager) uploadAhead() uint64 {
	return uint64(max(2*d.node.opt.Parallel, d.node.opt.MaxParallel))
}

// window is the part of uploadAhead that the present width uses. The factor keeps the other
// connections busy during one slow request.
func (d *Destager) window() uint64 {
	width, _ := d.lanes.width()
	return min(2*uint64(width), d.uploadAhead())
}

// syncSettings stores the settings if the epoch is new or they have changed. The loop calls it
// before each upload, so the bucket never holds a write without its policy.
func (d *Destager) syncSettings(ctx context.Context) error {
	if d.settingsStored() {
		return nil
	}
	return d.Retry(meter.WithOnce(ctx), d.storeSettings)
}

// settingsStored reports whether the record is current, or the epoch is not open yet.
func (d *Destager) settingsStored() bool {
	w, s := d.home.Writer(), d.settingsState()
	return w == nil || s.epoch == w.Epoch() && s.stored == s.changes
}

func (d *Destager) settingsState() settingsState {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.settings
}

func (d *Destager) storeSettings(ctx context.Context) error {
	s := d.settingsState()
	return d.putSettings(ctx, s.Settings, s.changes)
}

func (d *Destager) putSettings(ctx context.Context, s Settings, changes uint64) error {
	w := d.home.Writer()
	err := w.PutSettings(ctx, volumelog.Settings{
		Name: s.Name, Compress: s.Compress, Ack: s.Ack, Flush: s.Flush, OnUnmet: s.OnUnmet, RecoveryPoint: s.RecoveryPoint, UploadAhead: d.uploadAhead(),
	})
	if err != nil {
		return err
	}
	d.mu.Lock()
	d.settings.record = s.summary()
	d.mu.Unlock()
	// A cluster needs no saved summary: each epoch begins with a record that barriers wait for.
	if changes > 0 && !d.env.Replicated {
		if err := d.home.Save(ctx); err != nil {
			d.env.Log.Warn("home map not saved after a change of settings", "err", err)
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.settings.stored, d.settings.epoch = changes, w.Epoch()
	d.notifyLocked()
	return nil
}

// AwaitSettings waits until the bucket has every change of the settings.
func (d *Destager) AwaitSettings(ctx context.Context) error {
	return d.Await(ctx, func() bool { return d.settings.stored == d.settings.changes })
}

// AwaitFirstSettings waits until this node has stored the settings at least once.
func (d *Destager) AwaitFirstSettings(ctx context.Context) error {
	return d.Await(ctx, func() bool { return d.settings.epoch != 0 })
}

// RepairSettings stores the settings again if their record is missing or wrong.
func (d *Destager) RepairSettings(ctx context.Context) error {
	s := d.settingsState()
	if s.epoch == 0 || s.stored != s.changes {
		return nil // a record is about to be written
	}
	r, err := volumelog.ReadSettings(ctx, d.home.Bucket, d.env.ID)
	if err != nil && !home.IsUnreadable(err) {
		return err
	}
	intact := r != nil && Settings{Name: r.Name, Ack: r.Ack, Flush: r.Flush, OnUnmet: r.OnUnmet, RecoveryPoint: r.RecoveryPoint}.summary() == s.record && r.Compress == s.Compress
	if intact || r != nil && r.Epoch > s.epoch || d.settingsState() != s {
		return nil
	}
	d.RewriteSettings()
	if err := d.AwaitSettings(ctx); err != nil {
		return err
	}
	d.env.Event("warning", "bucket_repaired", "the settings record was missing or corrupt, and has been stored again")
	return nil
}
