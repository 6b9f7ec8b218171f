package images

import (
	"context"

	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/gateway/internal/volume"
)

// ReadChunk implements api.ChunkService.
func (a *Service) ReadChunk(ctx context.Context, name string, off int64) (diskimage.Chunk, error) {
	v, err := a.exportable(name)
	if err != nil {
		return diskimage.Chunk{}, err
	}
	return volume.ReadChunk(ctx, v.Medium(), off)
}

// WriteChunk implements api.ChunkService.
func (a *Service) WriteChunk(ctx context.Context, name string, c diskimage.Chunk) error {
	v, err := a.opt.VolumeByName(name)
	if err != nil {
		return err
	}
	return v.WriteChunk(ctx, c)
}
