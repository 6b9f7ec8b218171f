package link

import (
	"sync/atomic"

	"github.com/google/uuid"
)

// Heard reports whether any protocol has connected with a peer, or read from it, since the previous
// call for that peer.
func (e *Endpoint) Heard(peer uuid.UUID) bool { return e.heardFlag(peer).Swap(false) }

func (e *Endpoint) heardFlag(peer uuid.UUID) *atomic.Bool {
	flag, ok := e.heard.Load(peer)
	if !ok {
		flag, _ = e.heard.LoadOrStore(peer, new(atomic.Bool))
	}
	return flag.(*atomic.Bool)
}

// Read implements net.Conn.
func (c *Conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.MarkHeard()
	}
	return n, err
}

// MarkHeard counts as a read for Endpoint.Heard. It is for a protocol that reads below TLS.
func (c *Conn) MarkHeard() {
	if c.heard != nil && !c.heard.Load() { // all readers share the flag, so write it rarely
		c.heard.Store(true)
	}
}
