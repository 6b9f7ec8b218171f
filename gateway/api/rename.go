package api

import (
	"context"
	"net/http"
)

// Renamer is implemented by a Service that can rename volumes.
type Renamer interface {
	// RenameVolume changes a volume's name. Its UUID, mappings and sessions stay as they are.
	RenameVolume(ctx context.Context, name string, r RenameVolume) (Volume, error)
}

// RenameVolume gives the new name.
type RenameVolume struct {
	Name string `json:"name"`
}

// RenameVolume implements Renamer.
func (c *Client) RenameVolume(ctx context.Context, name string, r RenameVolume) (Volume, error) {
	return call[Volume](ctx, c, http.MethodPost, volumePath(name)+"/rename", r)
}
