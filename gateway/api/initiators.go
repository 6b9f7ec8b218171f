package api

import (
	"context"
	"net/http"
)

// InitiatorService is implemented by a Service that can tell who uses a target.
type InitiatorService interface {
	// Initiators returns the sorted names of the initiators that are logged in to a target, on
	// this node or on any reachable node of its cluster.
	Initiators(ctx context.Context, target string) ([]string, error)
}

// Initiators implements InitiatorService.
func (c *Client) Initiators(ctx context.Context, target string) ([]string, error) {
	return call[[]string](ctx, c, http.MethodGet, targetPath(target)+"/initiators", nil)
}
