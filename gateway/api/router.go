package api

import (
	"context"
	"net/http"
	"strings"
)

// Router lets a Handler send requests about a volume to its owner. The Handler that other nodes
// call has none, so no request is routed twice.
type Router interface {
	// Ready returns an error while this node's view of its cluster may be arbitrarily old.
	Ready() error
	// Refresh waits until this node has applied every committed change.
	Refresh() error
	// Propagate waits briefly until the other reachable nodes have done the same.
	Propagate(ctx context.Context)
	// Owner returns the service of a volume's owner: a Client, or the Handler's own Service.
	Owner(volume string) (s Service, release func(), err error)
	// Orphaned reports whether no in-sync replica of a volume is online.
	Orphaned(volume string) bool
	// Volumes lists each volume as its owner sees it.
	Volumes(ctx context.Context) ([]Volume, error)
	// Complete adds to an owner's reply what an owner of an older release leaves out.
	Complete(Volume) Volume
}

// Refresher is implemented by a Service whose node can wait for changes made on other nodes.
type Refresher interface {
	// Refresh returns when the node has applied every change that was committed before the call.
	Refresh(ctx context.Context) error
}

// Refresh implements Refresher.
func (c *Client) Refresh(ctx context.Context) error {
	return only(call[none](ctx, c, http.MethodGet, "/v1/refresh", nil))
}

// volumeLister is a Service or a Router.
type volumeLister interface {
	Volumes(ctx context.Context) ([]Volume, error)
}

// dispatch runs a request where the traits of its route say.
func (o *Options) dispatch(e *endpoint, c request) (result any, err error) {
	if o.Router == nil {
		return e.invoke(o.Service, c)
	}
	if e.is(current) || e.is(atOwner) {
		if err := o.Router.Ready(); err != nil {
			return nil, err
		}
	}
	if IsIdempotent(c.ctx) { // "already done" must not be concluded from old state
		if err := o.Router.Refresh(); err != nil {
			return nil, err
		}
	}
	switch {
	case e.is(atRouter):
		result, err = e.invoke(o.Router, c)
	case e.is(atOwner):
		result, err = o.askOwner(e, c)
	default:
		result, err = e.invoke(o.Service, c)
	}
	if err == nil && e.is(propagate) {
		o.Router.Propagate(c.ctx)
	}
	return result, err
}

func (o *Options) askOwner(e *endpoint, c request) (any, error) {
	owner, release, err := o.Router.Owner(c.args[0])
	if err != nil {
		return nil, err
	}
	defer release()
	result, err := e.invoke(owner, c)
	if CodeOf(err) == CodeUnavailable && (e.is(orHere) || e.is(orHereIfOrphaned) && o.Router.Orphaned(c.args[0])) {
		return e.invoke(o.Service, c)
	}
	if CodeOf(err) == CodeNotFound && strings.HasPrefix(err.Error(), "no such call") || ReasonOf(err) == ReasonRouteNotFound {
		// The first release sends no reasons. A 404 would tell the caller that the volume is gone.
		err = Errorf(CodeConflict, "the owner of volume %s runs an older release: upgrade it first", c.args[0]).Because(ReasonUpgradeIncomplete)
	}
	if err != nil {
		return nil, err
	}
	if e.is(refresh) {
		_ = o.Router.Refresh() // the change stands either way
	}
	if v, ok := result.(Volume); ok {
		result = o.Router.Complete(v)
	}
	return result, nil
}
