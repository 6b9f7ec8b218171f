package volumes

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	ownerCheckTimeout  = 10 * time.Second
	ownerCheckParallel = 16
)

// CheckOwners fences the volumes that another site has taken over, and replaces lost wrapped keys.
// It returns the first failure. An unreachable bucket is not an error.
func (a *Service) CheckOwners(ctx context.Context, volumes ...*volume.Volume) error {
	ctx, cancel := context.WithTimeout(ctx, ownerCheckTimeout)
	defer cancel()
	failed := make([]error, len(volumes))
	fleet.ForAll(volumes, ownerCheckParallel, func(i int, v *volume.Volume) {
		engine := v.Engine()
		if down, _ := a.opt.Buckets.Outage(v.Entry().Bucket); engine == nil || down != nil || !rules.Allows(v.Entry(), rules.Manage) || ctx.Err() != nil {
			return
		}
		if err := engine.CheckOwner(ctx); errors.Is(err, cache.ErrFenced) {
			failed[i] = err
		} else if err == nil {
			if err := engine.RepairKey(ctx); errors.Is(err, cache.ErrWrappedKeyLost) {
				failed[i] = err
			}
		}
	})
	return cmp.Or(failed...)
}

// staleCopy reports whether this site has a volume of a bucket, but has lost it to a newer owner.
func (a *Service) staleCopy(ctx context.Context, stored volumelog.VolumeInfo) (local api.Volume, stale bool) {
	local, err := a.opt.DescribeAtOwner(ctx, stored.ID)
	if err != nil {
		return local, false
	}
	state := cache.State(local.State)
	served := state == cache.StateAvailable || state == cache.StateDegraded // so its generation is current
	superseded := served && lineage.RestoredSince(local.Generation, stored.Generation)
	return local, state == cache.StateFenced || superseded
}

// refuseStale explains why a stale volume cannot be restored from a bucket yet. If that is the
// volume's own bucket, and not a copy, it has the volume fenced.
func (a *Service) refuseStale(ctx context.Context, local api.Volume, from string) error {
	why := "a newer owner has restored it: unmap it and delete it here with --lost, which discards its dirty data, then restore it"
	if id := uuid.MustParse(local.UUID); local.Bucket == from {
		_, _ = fleet.Ask(ctx, a.opt.Fleet, id, fleet.Immediate, fleet.Node.VerifyVolume) // fences it before reading any data
		if now, err := a.opt.DescribeAtOwner(ctx, id); err == nil && cache.State(now.State) == cache.StateFenced {
			why = now.Reason
		}
	}
	return rules.Conflict("volume %s already exists here, but is out of date: %s", local.Name, why).Because(api.ReasonAlreadyExists)
}
