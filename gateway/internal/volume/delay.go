package volume

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/settings"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/jobs"
)

// This file keeps what a token deletes, shortens or rolls back for the length of its deletion delay.
// See "The deletion delay" in gateway/DESIGN.md.

// keepSnapshot clones a snapshot into the trash, if the caller is under a deletion delay.
func (v *Volume) keepSnapshot(ctx context.Context, s cache.Snapshot) error {
	return v.keepCopy(ctx, s.Name, s.SizeBytes, func(entry catalog.Volume) error { return v.Clone(ctx, s, entry) })
}

// keepContent is keepSnapshot for the content that a rollback is about to replace.
func (v *Volume) keepContent(ctx context.Context) error {
	return v.keepCopy(ctx, "before-rollback", v.Entry().SizeBytes, func(entry catalog.Volume) error { return v.CloneLive(ctx, entry) })
}

// keepCopy makes a new copy each time, because that of an interrupted attempt may be nearly due.
func (v *Volume) keepCopy(ctx context.Context, what string, size int64, clone func(catalog.Volume) error) error {
	delay := api.CallerOf(ctx).DeletionDelay
	if delay == 0 {
		return nil
	}
	if err := v.set.Require(rules.DeletionDelay); err != nil {
		return err
	}
	of, now := v.Entry(), time.Now().UTC()
	name := fmt.Sprintf("%.64s", fmt.Sprintf("%.47s.%s", of.GivenName(), strings.ReplaceAll(what, ":", "-")))
	entry := catalog.Volume{ID: uuid.New(), Name: name, SizeBytes: size, BlockSize: of.BlockSize, Bucket: of.Bucket, Created: now}
	settings.Inherit(settings.Clone, &entry, of)
	entry.Trash, entry.Deferred.Copy = catalog.Trash{Name: name, Deleted: now, Remaining: delay, Counted: now}, true
	entry.Name = trashName(new(v.set.opt.Catalog.State()), &entry)
	if err := clone(entry); err != nil {
		return fmt.Errorf("cannot keep the copy that deletion_delay requires: %w", err)
	}
	reached("delay: copy kept")
	v.set.opt.Events.Emit("info", "volume_trashed", v.ID,
		fmt.Sprintf("%s of volume %s can be undeleted as volume %s for %s", what, of.GivenName(), name, units.FormatDuration(delay)))
	return nil
}

// noteUndeletion keeps a token from ending a volume's stay in the trash by undeleting it first.
func noteUndeletion(c api.Caller, s *catalog.State, entry *catalog.Volume, now time.Time) error {
	switch {
	case c.DeletionDelay == 0:
		entry.Deferred.PurgeAt, entry.Deferred.Copy = time.Time{}, false
		return nil
	case entry.Deferred.Copy:
		return c.RequireSocket("undelete the copy of a deleted snapshot or of a rolled-back volume")
	}
	entry.Deferred.PurgeAt = now.Add(entry.UntilPurge()).UTC()
	return rules.Require(s, rules.DeletionDelay)
}

// deferHistory stores the window that is to replace the present one at a time. A zero time cancels that.
func (v *Volume) deferHistory(keep time.Duration, at time.Time) error {
	if err := v.set.Refresh(); err != nil {
		return err
	}
	if d := v.Entry().Deferred; d.History == keep && d.HistoryAt.IsZero() == at.IsZero() { // a repeated request keeps its time
		return nil
	}
	if err := v.set.Require(rules.DeletionDelay); err != nil {
		return err
	}
	_, err := v.set.Update(v.edit(func(entry *catalog.Volume) { entry.Deferred.History, entry.Deferred.HistoryAt = keep, at.UTC() }))
	return err
}

// shortenHistoryIfDue returns when it has to be called again, or 0. Protection or a schedule that came
// since the request prevails over it.
func (v *Volume) shortenHistoryIfDue(ctx context.Context) (time.Duration, error) {
	at := v.Entry().Deferred.HistoryAt
	if wait := at.Sub(v.set.opt.Clock.Now()); at.IsZero() || wait > 0 {
		return max(0, wait), nil
	} else if v.set.opt.Clock.Earliest().Before(at) { // the clocks disagree
		return maxRetry, nil
	}
	v.settingHistory.Lock()
	defer v.settingHistory.Unlock()
	ctx, cancel := context.WithTimeout(ctx, tidyTimeout)
	defer cancel()
	engine, err := v.Served()
	if err != nil || engine.Serving() != nil {
		return 0, jobs.Wait(cache.ErrStandby)
	}
	if err := v.set.Refresh(); err != nil {
		return 0, err
	}
	state := v.set.opt.Catalog.State()
	entry := state.VolumeByID(v.ID)
	if entry == nil || !entry.Deferred.HistoryAt.Equal(at) {
		return maxRetry, nil
	}
	least, _ := state.ScheduledHistory(v.ID)
	if keep := max(entry.Deferred.History, least); keep < engine.History().Keep && rules.Allows(entry, rules.ShortenHistory) {
		if err := v.storeHistory(ctx, engine, keep); err != nil {
			return 0, err
		}
	}
	return 0, v.deferHistory(0, time.Time{})
}
