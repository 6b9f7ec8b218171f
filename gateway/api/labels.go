package api

import (
	"context"
	"net/http"
)

// Labels are a caller's own keys and values on a volume. Schedules can select volumes by them.
type Labels map[string]string

// ChangeLabels removes some labels, then sets others. The rest stay.
type ChangeLabels struct {
	Set    Labels   `json:"set,omitempty"`
	Remove []string `json:"remove,omitempty"`
}

// Labeler is implemented by a Service that stores labels.
type Labeler interface {
	// ChangeLabels returns all labels of the volume.
	ChangeLabels(ctx context.Context, name string, r ChangeLabels) (Labels, error)
}

// ChangeLabels implements Labeler.
func (c *Client) ChangeLabels(ctx context.Context, name string, r ChangeLabels) (Labels, error) {
	return call[Labels](ctx, c, http.MethodPatch, volumePath(name)+"/labels", r)
}
