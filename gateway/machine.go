package gateway

import (
	"context"
	"net"
	"net/http"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/objectstore"
)

// machine replaces a node's surroundings in simulated time. The zero value is the real machine.
// TCP sockets are replaced through package network.
type machine struct {
	engine     func(*cache.Options)
	openBucket func(context.Context, string, objectstore.Options) (objectstore.Bucket, error)
	listenAPI  func(http.Handler) (net.Listener, http.Handler, error)

	sharesProcess bool // the node does not watch the process's file descriptors
}

// listenSocket opens the API's socket, and returns the handler to serve on it.
func (m machine) listenSocket(path string, h http.Handler) (net.Listener, http.Handler, error) {
	if m.listenAPI != nil {
		return m.listenAPI(h)
	}
	l, err := listenSocket(path)
	return l, h, err
}
