package volumes

import (
	"cmp"
	"context"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/volume"
)

const maxPurgeAfter = 3650 * 24 * time.Hour

func (a *Service) trashVolume(ctx context.Context, v *volume.Volume, r api.DeleteVolume) error {
	switch seconds := *r.PurgeAfterSeconds; {
	case r.Purge || r.Lost:
		return rules.Invalid("--purge-after cannot be combined with --purge or --lost")
	case !(seconds >= 1 && seconds <= maxPurgeAfter.Seconds()):
		return rules.Invalid("invalid time until the purge, %g seconds: use 1s to 3650d, or --purge to purge the volume now", seconds)
	}
	return a.trash(ctx, v, time.Duration(*r.PurgeAfterSeconds*float64(time.Second)))
}

// trash lengthens keep to what the caller's deletion delay demands.
func (a *Service) trash(ctx context.Context, v *volume.Volume, keep time.Duration) error {
	if err := a.opt.Volumes.Require(rules.DelayedPurge); err != nil {
		return err
	}
	if delay := api.CallerOf(ctx).DeletionDelay; delay > 0 {
		if err := a.opt.Volumes.Refresh(); err != nil { // another node may have just undeleted it
			return err
		}
		keep = max(keep, delay)
		if at := v.Entry().Deferred.PurgeAt; !at.IsZero() {
			now := a.opt.Clock.Earliest()
			if now.IsZero() { // the node has just started, and has not asked its peers yet
				now = a.opt.Clock.Now()
			}
			keep = max(keep, at.Sub(now))
		}
	}
	return v.Trash(keep)
}

// deleteDelayed is DeleteVolume for a caller under a deletion delay. It returns false for a deletion
// that discards nothing. An unfinished import is no one's only copy.
func (a *Service) deleteDelayed(ctx context.Context, v *volume.Volume, r api.DeleteVolume) (handled bool, _ error) {
	if err := a.opt.Volumes.Refresh(); err != nil {
		return true, err
	}
	switch entry, now := v.Entry(), a.opt.Describe(v); {
	case entry.InFirstImport():
	case r.Purge:
		if err := cmp.Or[error](rules.Allow(entry, rules.Delete), volume.CheckRetained(entry, r)); err != nil {
			return true, err
		}
		return true, a.trash(ctx, v, 0)
	case r.Lost, now.State == string(cache.StateFenced) && now.DirtyBytes > 0:
		return true, api.CallerOf(ctx).RequireSocket("discard writes that are not in the bucket")
	}
	return false, nil
}

// UndeleteVolume implements api.TrashService.
func (a *Service) UndeleteVolume(ctx context.Context, name string, r api.UndeleteVolume) (api.Volume, error) {
	state, scope := a.opt.Catalog.State(), api.ScopeOf(ctx)
	entry, err := rules.FindTrashed(&state, scope, name)
	if err != nil {
		return api.Volume{}, err
	}
	as := cmp.Or(r.As, entry.GivenName())
	if err := catalog.CheckVolumeName(as); err != nil {
		return api.Volume{}, rules.Invalid("%w", err)
	}
	if err := scope.Require(as); err != nil {
		return api.Volume{}, err
	}
	// Only a UUID shows that a live volume is the one that an earlier attempt brought back.
	if rules.Allows(entry, rules.Modify) && api.IsIdempotent(ctx) && entry.Name == as && name != entry.Name {
		return a.opt.DescribeAtOwner(ctx, entry.ID)
	}
	v, err := a.opt.Lookup(entry.ID.String())
	if err == nil {
		want := catalog.Volume{ID: entry.ID, Name: as, SizeBytes: entry.SizeBytes}
		err = a.WithinQuota(ctx, want, func(context.Context) error { return v.Undelete(ctx, as) })
	}
	if err != nil {
		return api.Volume{}, err
	}
	return a.opt.DescribeAtOwner(ctx, entry.ID)
}
