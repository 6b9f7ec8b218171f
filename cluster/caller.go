package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
)

// callTimeout is how long a connection waits for an answer that its caller has given up on. It also
// bounds a poll.
const callTimeout = 5 * time.Second

// errNoStream: the node was not reached, so it has done nothing.
var errNoStream = errors.New("cluster: no connection")

// statusError means that a node has answered, but refuses the request.
type statusError string

func (e statusError) Error() string { return string(e) }

// caller sends requests to other members.
type caller struct {
	client *http.Client
	ended  context.Context // ends all requests
}

func newCaller(life context.Context, dial func(context.Context, uuid.UUID) (net.Conn, error)) caller {
	return caller{ended: life, client: &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			host, _, _ := net.SplitHostPort(address)
			node, err := uuid.Parse(host)
			if err != nil {
				return nil, err
			}
			c, err := dial(ctx, node)
			if err != nil {
				return nil, errors.Join(errNoStream, err)
			}
			return c, nil
		},
		MaxIdleConnsPerHost: 8,
		IdleConnTimeout:     time.Minute,
	}}}
}

// post sends a request to another member, and decodes the answer into v.
//
// Cancelling an HTTP request closes its connection, so each late answer would cost a TLS handshake,
// just when the nodes lack CPU. A request that was sent therefore outlives ctx by callTimeout.
func (c *caller) post(ctx context.Context, node uuid.UUID, path string, body []byte, v any) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	var connected atomic.Bool
	request, abort := context.WithCancel(c.ended)
	request = httptrace.WithClientTrace(request, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	var text []byte
	done := make(chan error, 1)
	go func() {
		defer abort()
		var err error
		text, err = c.exchange(request, node, path, body)
		done <- err
	}()
	select {
	case err := <-done:
		if err != nil {
			return err
		}
		return json.Unmarshal(text, v)
	case <-ctx.Done():
	}
	if connected.Load() {
		time.AfterFunc(callTimeout, abort)
	} else {
		abort() // the dial continues, for the next request
	}
	return ctx.Err()
}

// poll is post for a periodic question, which the caller repeats only after this call has returned.
func (c *caller) poll(node uuid.UUID, path string, body []byte, v any) error {
	ctx, cancel := context.WithTimeout(c.ended, callTimeout)
	defer cancel()
	text, err := c.exchange(ctx, node, path, body)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, v)
}

func (c *caller) exchange(ctx context.Context, node uuid.UUID, path string, body []byte) ([]byte, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+node.String()+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	response, err := c.client.Do(r)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, 16<<20))
	if err == nil && response.StatusCode != http.StatusOK {
		err = statusError(fmt.Sprintf("node %s: %s: %.200s", node, response.Status, text))
	}
	return text, err
}
