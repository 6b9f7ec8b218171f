package link

import (
	"context"
	"net"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/network"
)

// Segments says how large the TCP segments of a stream's connections are. Small ones cost more
// packets per byte, but pass a link that silently drops large packets.
type Segments int32

// The choices of Stream.UseSegments.
const (
	AdaptiveSegments Segments = iota // small while the peer is narrowed; the default
	SmallSegments                    // always small, for control traffic
	FullSegments                     // as the dial's context says, for probes
)

// UseSegments applies to the connections that the stream dials from now on.
func (s *Stream) UseSegments(kind Segments) { s.segments.Store(int32(kind)) }

func (s *Stream) uses(kind Segments) bool { return Segments(s.segments.Load()) == kind }

func (s *Stream) dial(ctx context.Context, transport, address string) (net.Conn, error) {
	if s.uses(SmallSegments) {
		ctx = network.WithSmallSegments(ctx)
	}
	return s.e.dial(ctx, transport, address)
}

// path is what is known of the link to a peer.
type path struct {
	narrow bool
	valid  context.Context // ends when narrow changes
	end    context.CancelFunc
}

func newPath(narrow bool) *path {
	valid, end := context.WithCancel(context.Background())
	return &path{narrow, valid, end}
}

func (e *Endpoint) pathLocked(peer uuid.UUID) *path {
	if e.paths[peer] == nil {
		e.paths[peer] = newPath(false)
	}
	return e.paths[peer]
}

// adapt returns the context of a dial, which ends if its choice of segments turns out to be wrong.
func (s *Stream) adapt(ctx context.Context, peer uuid.UUID) (_ context.Context, narrowed bool, done func()) {
	if !s.uses(AdaptiveSegments) {
		return ctx, false, func() {}
	}
	s.e.mu.Lock()
	p := s.e.pathLocked(peer)
	s.e.mu.Unlock()
	if p.narrow {
		ctx = network.WithSmallSegments(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(p.valid, cancel)
	return ctx, p.narrow, func() { stop(); cancel() }
}

// Narrow records whether the link to a peer drops large packets, and reports whether that is a
// change. It then ends the connections of the wrong kind, so that their protocols dial again.
func (e *Endpoint) Narrow(peer uuid.UUID, on bool) (changed bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	was := e.pathLocked(peer)
	if was.narrow == on {
		return false
	}
	e.paths[peer] = newPath(on)
	was.end()
	for _, s := range e.protocols {
		if !s.uses(SmallSegments) {
			s.drop(func(c *Conn) bool { return c.Peer == peer && c.narrowed != on })
		}
	}
	return true
}

// Narrowed reports what Narrow has recorded.
func (e *Endpoint) Narrowed(peer uuid.UUID) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.pathLocked(peer).narrow
}

// Drop ends the connections of all protocols with a peer that were opened before a time. Use it
// when they are known to be dead, so that no protocol has to wait for its own timeout.
func (e *Endpoint) Drop(peer uuid.UUID, before time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, s := range e.protocols {
		s.Drop(peer, before)
	}
}

// Drop is Endpoint.Drop for one protocol.
func (s *Stream) Drop(peer uuid.UUID, before time.Time) {
	s.drop(func(c *Conn) bool { return c.Peer == peer && c.opened.Before(before) })
}
