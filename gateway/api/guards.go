package api

import (
	"context"
	"slices"
)

// GuardWatcher is a Router that announces what tokens do under a deletion delay.
type GuardWatcher interface {
	// WatchGuards runs call, which performs the route with those arguments and that body. It may
	// replace names in args by UUIDs first.
	WatchGuards(ctx context.Context, route string, args []string, body any, call func() error) error
}

// dispatchWatched is dispatch at the node that has checked the token, and so knows its name.
func (o *Options) dispatchWatched(e *endpoint, c request) (result any, err error) {
	w, watches := o.Router.(GuardWatcher)
	if !watches || CallerOf(c.ctx).DeletionDelay == 0 {
		return o.dispatch(e, c)
	}
	c.args = slices.Clone(c.args)
	err = w.WatchGuards(c.ctx, e.ID, c.args, c.in, func() (err error) {
		result, err = o.dispatch(e, c)
		return err
	})
	return result, err
}
