package admin

import (
	"context"
	"errors"

	"github.com/isergate/isergate/gateway/api"
)

var _ api.BucketService = (*Service)(nil)

// RepointBucket implements api.BucketService.
func (a *Service) RepointBucket(ctx context.Context, r api.RepointBucket) (api.Repointed, error) {
	if err := a.opt.Topology.Ready(); err != nil {
		return api.Repointed{}, err
	}
	done, err := a.opt.Repoint.RepointBucket(ctx, r)
	a.opt.Volumes.Reconcile()
	for _, name := range done.Volumes {
		if v, missing := a.lookup(name); missing == nil && v.OpenErr() != nil {
			err = errors.Join(err, v.Reopen(ctx))
		}
	}
	return done, err
}

// RepointStep implements api.BucketService.
func (a *Service) RepointStep(ctx context.Context, volume string, r api.RepointStep) (api.Repointed, error) {
	return a.opt.Repoint.RepointStep(ctx, volume, r)
}
