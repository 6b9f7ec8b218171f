package volumes

import (
	"cmp"
	"context"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/volume"
)

const maxPurgeAfter = 3650 * 24 * time.Hour

func (a *Service) trashVolume(v *volume.Volume, r api.DeleteVolume) error {
	switch seconds := *r.PurgeAfterSeconds; {
	case r.Purge || r.Lost:
		return rules.Invalid("--purge-after cannot be combined with --purge or --lost")
	case !(seconds >= 1 && seconds <= maxPurgeAfter.Seconds()):
		return rules.Invalid("invalid time until the purge, %g seconds: use 1s to 3650d, or --purge to purge the volume now", seconds)
	}
	if err := a.opt.Volumes.Require(rules.DelayedPurge); err != nil {
		return err
	}
	return v.Trash(time.Duration(*r.PurgeAfterSeconds * float64(time.Second)))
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
		err = a.WithinQuota(ctx, want, func(context.Context) error { return v.Undelete(as) })
	}
	if err != nil {
		return api.Volume{}, err
	}
	return a.opt.DescribeAtOwner(ctx, entry.ID)
}
