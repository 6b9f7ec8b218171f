package admin

import (
	"context"
	"errors"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// RestoreVolume implements api.Service: it takes a volume over from its bucket, with a
// new epoch above all that the bucket knows and a new generation.
func (a *Service) RestoreVolume(ctx context.Context, r api.RestoreVolume) (api.Restored, error) {
	location, err := objectstore.ParseURL(r.From)
	if err != nil {
		return api.Restored{}, invalid("--from: %w", err)
	}
	if err := buckets.CheckExists(location); err != nil {
		return api.Restored{}, err
	}
	bucket, err := a.opt.Buckets.Open(ctx, r.From)
	if err != nil {
		return api.Restored{}, api.Errorf(api.CodeUnavailable, "%w", err)
	}
	found, err := findInBucket(ctx, bucket, r.Volume)
	if err != nil {
		return api.Restored{}, err
	}
	name := r.As
	if name == "" {
		name = found.Name
	}
	if err := catalog.CheckVolumeName(name); err != nil {
		return api.Restored{}, invalid("%w: choose one with --as", err)
	}
	entry := catalog.Volume{ID: found.ID, Name: name, Bucket: location.String(), Created: time.Now().UTC()}
	report, err := a.opt.Volumes.Restore(ctx, entry, r.AllowLoss)
	if err != nil {
		return api.Restored{}, err
	}
	v, err := a.awaitServed(ctx, entry.ID)
	return apiRestored(v, report), err
}

func apiRestored(v api.Volume, r cache.RestoreReport) api.Restored {
	return api.Restored{
		Volume: v, LSN: uint64(r.LSN), Time: r.Time.UTC(), Epoch: r.Epoch, Generation: r.Generation, Objects: r.Objects,
		Gap: r.Gap, BeyondCut: r.BeyondCut, Loss: r.Loss, PolicyWarning: r.PolicyWarning,
	}
}

// findInBucket returns the one volume of a bucket that has that name or UUID.
func findInBucket(ctx context.Context, bucket objectstore.Bucket, name string) (volumelog.VolumeInfo, error) {
	found, err := volumelog.Find(ctx, bucket, name)
	switch {
	case err == nil:
		return found, nil
	case errors.Is(err, volumelog.ErrPurged):
		return found, notFound("cannot restore %s: %w", name, err)
	case errors.Is(err, volumelog.ErrNoVolume):
		return found, notFound("there is no volume %q in %s: see \"isergate bucket inspect %s\"", name, bucket.URL(), bucket.URL())
	case errors.Is(err, volumelog.ErrAmbiguous):
		return found, conflict("%w: name it by its UUID", err)
	}
	return found, api.Errorf(api.CodeUnavailable, "%w", buckets.Advised(err))
}
