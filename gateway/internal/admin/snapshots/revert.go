package snapshots

import (
	"cmp"
	"context"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/volume"
)

// RevertVolume implements api.Reverter.
func (a *Service) RevertVolume(ctx context.Context, name string, r api.RevertVolume) (api.Reverted, error) {
	if (r.At == nil) == (r.Snapshot == "") {
		return api.Reverted{}, rules.Invalid("give either a time or a snapshot")
	}
	if err := cmp.Or(a.opt.Volumes.Refresh(), a.opt.Volumes.Require(rules.Revert)); err != nil {
		return api.Reverted{}, err
	}
	if r.Released {
		if err := a.opt.Volumes.Require(rules.ReleasedReverts); err != nil {
			return api.Reverted{}, err
		}
	}
	return base.WithVolume(a.opt.Node, name, func(v *volume.Volume, engine *cache.Volume) (_ api.Reverted, err error) {
		if r.Snapshot != "" { // so that nobody takes a disk down for a mistyped name
			if _, err := v.Snapshot(r.Snapshot); err != nil {
				return api.Reverted{}, err
			}
		}
		if err := a.awaitGuests(ctx, v); err != nil {
			return api.Reverted{}, err
		}
		// The revert checks again. This check spares a running host the pause.
		loggedIn, err := a.checkIdle(ctx, v, r)
		if err = cmp.Or(rules.Allow(v.Entry(), rules.RevertContent), err); err == nil && loggedIn {
			err = checkQuiet(ctx, v, engine)
		}
		if err != nil {
			return api.Reverted{}, err
		}
		ctx, finish := a.opt.Fleet.Operations.StartReading(ctx, "rollback", v.Entry())
		defer func() { finish(err) }()
		return a.revert(ctx, v, r)
	})
}

func (a *Service) revert(ctx context.Context, v *volume.Volume, r api.RevertVolume) (out api.Reverted, _ error) {
	shutOut := func(ctx context.Context) error { return a.shutOutHosts(ctx, v, r) }
	var done volume.Reverted
	if r.At != nil {
		past, err := a.findPast(ctx, v, "", *r.At)
		if err == nil {
			done, err = v.RevertToPast(ctx, past, shutOut)
		}
		if err != nil {
			return out, err
		}
		out.AsOf = past.Time.UTC()
	} else {
		s, err := v.Snapshot(r.Snapshot)
		if err == nil {
			err = cmp.Or(checkIntact(v, s), a.requireBucket(ctx, v))
		}
		if err == nil {
			done, err = v.Revert(ctx, s, shutOut)
		}
		if err != nil {
			return out, err
		}
		out.AsOf = s.Time.UTC()
	}
	out.Volume, out.Undo, out.Unchanged = a.opt.Describe(v), done.Undo, done.Unchanged
	return out, nil
}
