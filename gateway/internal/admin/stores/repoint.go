package stores

import (
	"context"
	"errors"
	"fmt"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/objectstore"
)

// RepointBucket implements api.BucketService.
func (a *Service) RepointBucket(ctx context.Context, r api.RepointBucket) (api.Repointed, error) {
	if err := a.opt.Fleet.Ready(); err != nil {
		return api.Repointed{}, err
	}
	if err := a.refuseUnfenced(ctx, r.To); err != nil {
		return api.Repointed{}, err
	}
	if !r.Force {
		if err := a.admitRepoint(ctx, r); err != nil {
			return api.Repointed{}, fmt.Errorf("nothing was switched: %w", err)
		}
	}
	r.Force = false // the steps go to nodes that may not know the field
	done, err := a.opt.Repoint.RepointBucket(ctx, r)
	if from, _ := objectstore.ParseURL(r.From); err == nil {
		err = a.moveMirrors(from.String(), done.Bucket)
		done.Warnings = append(done.Warnings, a.opt.Standby.RedirectStandby(ctx, from.String(), done.Bucket)...)
	}
	return done, a.reopenRepointed(ctx, done, err)
}

// refuseUnfenced keeps volumes from moving to a store that has lost its conditional writes. The move
// itself reports any other fault of the destination.
func (a *Service) refuseUnfenced(ctx context.Context, url string) error {
	to, err := objectstore.ParseURL(url)
	if err == nil {
		err = a.opt.Buckets.Prove(ctx, to.String())
	}
	if errors.Is(err, buckets.ErrConditionsLost) {
		return fmt.Errorf("nothing was switched: %w", err)
	}
	return nil
}

// reopenRepointed opens the switched volumes that could not be opened before, and adds failures to err.
func (a *Service) reopenRepointed(ctx context.Context, done api.Repointed, err error) error {
	a.opt.Volumes.Reconcile()
	for _, name := range done.Volumes {
		if v, missing := a.opt.Lookup(name); missing == nil && v.OpenErr() != nil {
			err = errors.Join(err, v.Reopen(ctx))
		}
	}
	return err
}

// RepointStep implements api.BucketService.
func (a *Service) RepointStep(ctx context.Context, volume string, r api.RepointStep) (api.Repointed, error) {
	return a.opt.Repoint.RepointStep(ctx, volume, r)
}
