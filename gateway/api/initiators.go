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

// initiators routes the call of an InitiatorService.
func (s *server) initiators(handle func(pattern string, f func(*http.Request) (any, error))) {
	if i, ok := s.service.(InitiatorService); ok {
		handle("GET /v1/targets/{target}/initiators", func(r *http.Request) (any, error) {
			return i.Initiators(r.Context(), r.PathValue("target"))
		})
	}
}
