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

func (s *server) renaming(handle func(string, func(*http.Request) (any, error))) {
	if v, ok := s.service.(Renamer); ok {
		handle("POST /v1/volumes/{name}/rename", func(r *http.Request) (any, error) { return named(r, "name", v.RenameVolume) })
	}
}

// RenameVolume implements Renamer.
func (c *Client) RenameVolume(ctx context.Context, name string, r RenameVolume) (Volume, error) {
	return call[Volume](ctx, c, http.MethodPost, volumePath(name)+"/rename", r)
}
