package api

import (
	"context"
	"net/http"
	"time"
)

// DashboardLink logs one browser in to a node's dashboard as an admin. It is a secret.
type DashboardLink struct {
	URL     string    `json:"url"`
	Expires time.Time `json:"expires"`
}

// NewDashboardLink creates a login link. It works only through the node's unix socket.
func (c *Client) NewDashboardLink(ctx context.Context) (DashboardLink, error) {
	link, err := call[DashboardLink](ctx, c, http.MethodPost, "/dashboard/link", nil)
	if CodeOf(err) == CodeNotFound {
		err = Errorf(CodeNotFound, "login links are created only on the unix socket of a node with a dashboard: run this on that node, or log in with an API token")
	}
	return link, err
}
