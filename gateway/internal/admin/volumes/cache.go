package volumes

import (
	"context"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/volume"
)

// StartPrefetch implements api.CacheService.
func (a *Service) StartPrefetch(_ context.Context, name string) (api.Volume, error) {
	return a.opt.WithEngine(name, func(engine *cache.Volume) error {
		if err := engine.StartPrefetch(); err != nil {
			return api.Errorf(api.CodeUnavailable, "cannot prefetch volume %s: %w", name, err)
		}
		return nil
	})
}

// CancelPrefetch implements api.CacheService.
func (a *Service) CancelPrefetch(_ context.Context, name string) (api.Volume, error) {
	return a.opt.WithEngine(name, func(engine *cache.Volume) error {
		if engine.CacheStatus().Pinned {
			return rules.Conflict("cannot cancel the prefetch of a pinned volume: run \"isergate volume set %s --cache auto\"", name)
		}
		engine.CancelPrefetch()
		return nil
	})
}

// CheckPin implements api.CacheService.
func (a *Service) CheckPin(_ context.Context, name string, r api.CheckPin) error {
	if a.opt.Config.Cluster.Witness {
		return nil
	}
	_, err := a.opt.WithEngine(name, func(engine *cache.Volume) error {
		if err := engine.CheckCacheSpace(r.SizeBytes); err != nil {
			return rules.Conflict("%w", err).Because(api.ReasonNoCacheSpace)
		}
		return nil
	})
	return err
}

// checkPinEverywhere asks each node that holds the volume. A replica that cannot answer does not
// block the change: it reports a lack of space itself.
func (a *Service) checkPinEverywhere(ctx context.Context, v *volume.Volume, r api.CheckPin) error {
	if err := a.CheckPin(ctx, v.ID.String(), r); err != nil {
		return api.Errorf(api.CodeOf(err), "cannot keep volume %s pinned: %w", v.Name(), err)
	}
	now := a.opt.Describe(v)
	for _, replica := range now.Replicas {
		if replica.Node == now.Owner {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, fleet.PeerTimeout)
		err := a.opt.Fleet.AtNode(uuid.MustParse(replica.Node)).CheckPin(ctx, now.UUID, r)
		cancel()
		if api.CodeOf(err) == api.CodeConflict {
			return rules.Conflict("cannot keep volume %s pinned on node %s: %w", now.Name, replica.Node, err)
		}
	}
	return nil
}
