package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
)

// NewFailoverClient returns a client for the nodes of one cluster. It stays with a node until that
// fails, and then tries each of the others once.
//
// A request moves on if it was not sent, if it only reads, or if it is made with Idempotent and its
// route supports that. Any other may have taken effect, so its error is returned. Do not use the
// client for calls that concern a particular node, such as Status and Drain.
func NewFailoverClient(addresses []string, o ClientOptions) (*Client, error) {
	if len(addresses) == 0 {
		return nil, Errorf(CodeInvalid, "no API address is given")
	}
	f := &failover{repeatable: http.NewServeMux()}
	for _, address := range addresses {
		node, err := NewClient(address, o)
		if err != nil {
			return nil, err
		}
		f.nodes = append(f.nodes, node)
	}
	for _, e := range table() {
		if e.is(repeatable) {
			f.repeatable.Handle(e.pattern(), http.NotFoundHandler())
		}
	}
	return &Client{address: strings.Join(addresses, ", "), failover: f}, nil
}

type failover struct {
	nodes      []*Client
	current    atomic.Int64   // the node that is tried first
	repeatable *http.ServeMux // only matches routes
}

// attempt is what became of a request at one node.
type attempt struct {
	body  io.ReadCloser
	err   error
	sent  bool
	stale bool // the node answered without quorum
}

// failed reports whether another node may do better. One that has had no quorum since it started
// cannot check tokens.
func (a attempt) failed() bool {
	return a.stale || CodeOf(a.err) == CodeUnavailable || CodeOf(a.err) == CodeDenied
}

func (f *failover) send(ctx context.Context, method, path string, request any) attempt {
	_, isUpload := request.(upload) // whose body cannot be read again
	safe := method == http.MethodGet || strings.HasSuffix(path, "/wait") && method == http.MethodPost || IsIdempotent(ctx) && f.isRepeatable(method, path)
	var failures []attempt
	first := f.current.Load()
	for i := range int64(len(f.nodes)) {
		at := (first + i) % int64(len(f.nodes))
		a := f.nodes[at].attempt(ctx, method, path, request)
		if !a.failed() && !errors.Is(a.err, context.DeadlineExceeded) {
			discard(failures)
			return a
		}
		f.current.CompareAndSwap(at, (at+1)%int64(len(f.nodes))) // also for the next call, if this one ends here
		if ctx.Err() != nil || isUpload || !safe && a.sent && CodeOf(a.err) != CodeDenied {
			discard(failures)
			return a
		}
		failures = append(failures, a)
	}
	return best(failures)
}

func (f *failover) isRepeatable(method, path string) bool {
	u, err := url.ParseRequestURI(path)
	if err != nil {
		return false
	}
	_, pattern := f.repeatable.Handler(&http.Request{Method: method, URL: u})
	return pattern != ""
}

// best returns a stale reply if there is one, or else the error that says most.
func best(failures []attempt) attempt {
	rank := func(a attempt) int {
		switch {
		case a.err == nil:
			return 3
		case errors.Is(a.err, ErrOutcomeUnknown):
			return 2
		case a.sent:
			return 1
		}
		return 0
	}
	chosen := 0
	for i, a := range failures {
		if rank(a) > rank(failures[chosen]) {
			chosen = i
		}
	}
	a := failures[chosen]
	discard(failures[:chosen])
	discard(failures[chosen+1:])
	if a.err != nil && len(failures) > 1 {
		a.err = fmt.Errorf("all %d nodes failed: %w", len(failures), a.err)
	}
	return a
}

func discard(attempts []attempt) {
	for _, a := range attempts {
		if a.body != nil {
			_ = a.body.Close() // nobody reads it
		}
	}
}
