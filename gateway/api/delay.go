package api

import (
	"context"
	"net/http"
	"time"
)

// Caller is what a Service knows about the origin of a request, besides its scope.
type Caller struct {
	// Socket marks a request to this node's own socket, and Token one from outside, also through
	// another node. A node's own work has neither.
	Socket, Token bool
	// DeletionDelay is how long whatever the request deletes, shortens or rolls back must stay
	// recoverable. It is 0 without Token.
	DeletionDelay time.Duration
	// Name is the token's, also at a volume's owner. It is empty without Token.
	Name string
}

// LoginLinkCaller is the name of a dashboard session that began with a login link.
const LoginLinkCaller = "@login-link"

type callerKey struct{}

// CallerOf returns the caller of the request that a Service is answering.
func CallerOf(ctx context.Context) Caller {
	c, _ := ctx.Value(callerKey{}).(Caller)
	return c
}

// These carry a token's deletion delay and name from the node that has checked it to the volume's owner.
const (
	delayHeader = "Isergate-Deletion-Delay"
	tokenHeader = "Isergate-Token-Name"
)

func forwardCaller(ctx context.Context, h http.Header) {
	if c := CallerOf(ctx); c.Token {
		h.Set(delayHeader, c.DeletionDelay.String())
		h.Set(tokenHeader, c.Name)
	}
}

func (o *Options) caller() Caller {
	c := o.Caller
	if o.Delay != nil {
		c.DeletionDelay = o.Delay.DeletionDelay()
	}
	return c
}

func (o *Options) callerOf(r *http.Request, p Principal) Caller {
	if o.Router != nil || o.Caller.Token { // only the handler for peers has neither
		c := o.caller()
		if c.Token {
			c.Name = p.Name
		}
		return c
	}
	delay, err := time.ParseDuration(r.Header.Get(delayHeader))
	return Caller{Token: err == nil, DeletionDelay: delay, Name: r.Header.Get(tokenHeader)}
}

// requireUndelayed refuses the routes with which a token could get around the deletion delay.
func (o *Options) requireUndelayed(e *endpoint) error {
	if e.is(socketIfDelayed) || e.is(betweenNodes) && e.Method != http.MethodGet {
		return o.caller().RequireSocket("call " + e.ID)
	}
	return nil
}

// RequireSocket refuses an action, such as "purge a volume", if the caller is under a deletion delay.
func (c Caller) RequireSocket(action string) error {
	if c.DeletionDelay == 0 {
		return nil
	}
	return Errorf(CodeForbidden, "permission denied: a token cannot %s, because deletion_delay is set: run the command on a node, through its socket", action).Because(ReasonSocketOnly)
}
