package volumes

import (
	"context"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/volume"
)

const (
	uploadRequests = 32 // in flight
	// uploadTimeout bounds the wait for one. The upload goes on after it.
	uploadTimeout = time.Second
)

// UploadVolume implements api.Uploader.
func (a *Service) UploadVolume(ctx context.Context, name string) error {
	_, err := base.WithVolume(a.opt.Node, name, func(_ *volume.Volume, engine *cache.Volume) (any, error) {
		return nil, engine.Wait(ctx, cache.Object)
	})
	return err
}

// RequestUploads asks the owner of each wanted volume to upload its dirty data, until ctx ends.
func (a *Service) RequestUploads(ctx context.Context, wanted <-chan uuid.UUID) {
	var workers sync.WaitGroup
	defer workers.Wait()
	for range uploadRequests {
		workers.Go(func() {
			for {
				select {
				case <-ctx.Done():
					return
				case id := <-wanted:
					if err := a.requestUpload(ctx, id); err != nil { // the journal spills the records instead
						a.opt.Logger.Debug("the owner did not upload on request", "volume", id, "err", err)
					}
				}
			}
		})
	}
}

func (a *Service) requestUpload(ctx context.Context, id uuid.UUID) error {
	ctx, cancel := context.WithTimeout(ctx, uploadTimeout)
	defer cancel()
	return a.opt.Fleet.AtOwner(ctx, id, fleet.Immediate, func(ctx context.Context, n fleet.Node) error { return n.UploadVolume(ctx, id.String()) })
}
