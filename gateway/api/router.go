package api

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net/http"
	"strings"
	"time"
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

// OwnerFollower is a Router that follows a volume through a failover. The modes are those of fleet.Mode.
type OwnerFollower interface {
	AtOwner(ctx context.Context, volume, mode string, call func(context.Context, Service) error) error
}

func (e *endpoint) ownerMode(c request) string {
	switch {
	case e.is(orHere):
		return "immediate"
	case strings.HasSuffix(e.Path, "/wait"):
		return "wait"
	case e.Method == http.MethodGet, IsIdempotent(c.ctx):
		return "repeatable"
	}
	return "once"
}

// waitGrace lets the owner report the timeout of a wait, because it knows the cause.
const waitGrace = 2 * time.Second

func (o *Options) invokeAtOwner(e *endpoint, c request) (result any, err error) {
	f, follows := o.Router.(OwnerFollower)
	if !follows {
		owner, release, err := o.Router.Owner(c.args[0])
		if err != nil {
			return nil, err
		}
		defer release()
		return e.invoke(owner, c)
	}
	ctx, began, timeout := c.ctx, time.Now(), time.Duration(0)
	wait, _ := c.in.(*WaitVolume)
	if wait != nil { // the owner refuses an invalid timeout
		timeout = cmp.Or(time.Duration(min(max(0, wait.TimeoutSeconds), math.MaxInt32)*float64(time.Second)), time.Minute)
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout+waitGrace)
		defer cancel()
	}
	err = f.AtOwner(ctx, c.args[0], e.ownerMode(c), func(ctx context.Context, owner Service) (err error) {
		if spent := time.Since(began).Truncate(time.Second); wait != nil && spent > 0 {
			c.in = &WaitVolume{Level: wait.Level, TimeoutSeconds: max(timeout-spent, time.Millisecond).Seconds()}
		}
		c.ctx = ctx
		result, err = e.invoke(owner, c)
		return err
	})
	if wait != nil && err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = Errorf(CodeTimeout, "volume %s did not reach level %s in %s, because no owner served it: %w", c.args[0], wait.Level, timeout, err)
	}
	return result, err
}

func (o *Options) askOwner(e *endpoint, c request) (any, error) {
	result, err := o.invokeAtOwner(e, c)
	if CodeOf(err) == CodeUnavailable && (e.is(orHere) || e.is(orHereIfOrphaned) && o.Router.Orphaned(c.args[0])) {
		return e.invoke(o.Service, c)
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
