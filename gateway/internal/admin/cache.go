package admin

import (
	"context"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/volume"
)

var _ api.CacheService = (*Service)(nil)

// StartPrefetch implements api.CacheService.
func (a *Service) StartPrefetch(_ context.Context, name string) (api.Volume, error) {
	return a.withEngine(name, func(engine *cache.Volume) error {
		if err := engine.StartPrefetch(); err != nil {
			return api.Errorf(api.CodeUnavailable, "cannot prefetch volume %s: %w", name, err)
		}
		return nil
	})
}

// CancelPrefetch implements api.CacheService.
func (a *Service) CancelPrefetch(_ context.Context, name string) (api.Volume, error) {
	return a.withEngine(name, func(engine *cache.Volume) error {
		if engine.CacheStatus().Pinned {
			return conflict("cannot cancel the prefetch of a pinned volume: run \"isergate volume set %s --cache auto\"", name)
		}
		engine.CancelPrefetch()
		return nil
	})
}

// CheckPin implements api.CacheService.
func (a *Service) CheckPin(_ context.Context, name string, r api.CheckPin) error {
	_, err := a.withEngine(name, func(engine *cache.Volume) error {
		if err := engine.CheckCacheSpace(r.SizeBytes); err != nil {
			return conflict("%w", err).Because(api.ReasonNoCacheSpace)
		}
		return nil
	})
	return err
}

// withEngine calls f with the named volume, and then describes it.
func (a *Service) withEngine(name string, f func(*cache.Volume) error) (api.Volume, error) {
	v, err := a.volumeByName(name)
	if err != nil {
		return api.Volume{}, err
	}
	engine, err := v.Served()
	if err == nil {
		err = f(engine)
	}
	if err != nil {
		return api.Volume{}, err
	}
	return a.describe(v), nil
}

// checkPinEverywhere asks each node that holds the volume. A replica that cannot answer does not
// block the change: it reports a lack of space itself.
func (a *Service) checkPinEverywhere(ctx context.Context, v *volume.Volume, r api.CheckPin) error {
	if err := a.CheckPin(ctx, v.ID.String(), r); err != nil {
		return api.Errorf(api.CodeOf(err), "cannot keep volume %s pinned: %w", v.Name(), err)
	}
	now := a.describe(v)
	for _, replica := range now.Replicas {
		if replica.Node == now.Owner {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, fleet.PeerTimeout)
		err := a.opt.Fleet.AtNode(uuid.MustParse(replica.Node)).CheckPin(ctx, now.UUID, r)
		cancel()
		if api.CodeOf(err) == api.CodeConflict {
			return conflict("cannot keep volume %s pinned on node %s: %w", now.Name, replica.Node, err)
		}
	}
	return nil
}
