package api

import (
	"context"
	"net/http"
)

// StaleHeader is "true" in a reply from a node that could not confirm its state with a quorum. Such
// a reply may lack changes that were completed on other nodes.
const StaleHeader = "Isergate-Stale"

// View is a node's copy of the state of its cluster.
type View interface {
	// CatchUp waits until the node has applied every change that was completed before the call. It
	// returns false, within a few seconds, if there is no quorum.
	CatchUp(ctx context.Context) bool
}

// catchUp precedes authentication, because API tokens are part of the state.
func (o *Options) catchUp(e *endpoint, w http.ResponseWriter, r *http.Request) {
	// The Handler for other nodes has no Router. It reports on its own node without waiting, so that
	// lists of all nodes stay complete when quorum is lost.
	if o.View == nil || e.is(betweenNodes) || o.Router == nil && !e.is(atOwner) {
		return
	}
	if !o.View.CatchUp(r.Context()) {
		w.Header().Set(StaleHeader, "true")
	}
}

// Stale reports whether the reply to the latest read had the StaleHeader.
func (c *Client) Stale() bool { return c.stale.Load() }
