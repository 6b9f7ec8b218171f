package api

import (
	"context"
	"errors"
	"net/http"
	"time"
)

// recheckInterval is how soon a transfer notices that its caller has lost access.
const recheckInterval = time.Second

var errAccessEnded = errors.New("the transfer was stopped, because its token was revoked or has expired")

// transfers reports whether a route uploads or downloads data for as long as its caller likes.
func (e *endpoint) transfers() bool {
	return (e.is(binaryBody) || e.contentType == octetStream) && !e.is(betweenNodes)
}

// watchAccess cancels a transfer when its caller loses access. The caller must call stop before the
// handler returns. It reports whether the transfer was canceled.
func (e *endpoint) watchAccess(c *request, w http.ResponseWriter) (stop func() bool) {
	ctx, cancel := context.WithCancelCause(c.ctx)
	c.ctx = ctx
	authorized, done := c.authorized, make(chan struct{})
	go func() {
		defer close(done)
		tick := time.NewTicker(recheckInterval)
		defer tick.Stop()
		for authorized() {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
		}
		cancel(errAccessEnded)
		// A stalled client blocks the handler in a read or a write, which no context interrupts.
		if control := http.NewResponseController(w); e.is(binaryBody) {
			_ = control.SetReadDeadline(time.Now()) // not every writer has deadlines
		} else {
			_ = control.SetWriteDeadline(time.Now())
		}
	}()
	return func() bool {
		cancel(nil)
		<-done
		return errors.Is(context.Cause(ctx), errAccessEnded)
	}
}
