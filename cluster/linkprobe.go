package cluster

import (
	"context"
	"errors"
	"io"
	"os"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/link"
)

// linkProbe is the probe connection to one peer. It also stands in for the other connections with
// that peer: if it has gone silent while a new one works, a router has forgotten them all.
type linkProbe struct {
	m      *Member
	stream *link.Stream
	peer   uuid.UUID
	buf    []byte
	conn   *link.Conn // nil while there is none
}

// roundTrip sends one probe, and returns how long its answer took.
func (l *linkProbe) roundTrip() (time.Duration, error) {
	if l.conn == nil {
		return l.connect()
	}
	sent, silence := time.Now(), 2*max(l.m.opt.Heartbeat, probeInterval)
	owed, err := l.exchange(l.conn, silence)
	if err == nil {
		return time.Since(sent), nil
	}
	old := l.conn
	l.conn = nil
	defer abort(old)
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return 0, err
	}
	// The old connection has until after the new one has answered. A link that is only slow, or a
	// process that was paused, answers on both.
	redialed := time.Now()
	took, err := l.connect()
	if err != nil {
		return 0, err
	}
	_ = old.SetReadDeadline(time.Now().Add(silence/4 + 4*took)) // the read reports a closed connection
	if _, err := io.ReadFull(old, l.buf[:owed]); !errors.Is(err, os.ErrDeadlineExceeded) {
		return time.Since(sent), nil
	}
	l.m.opt.Logger.Warn("the connections to a peer have gone silent, but a new one works: replacing them", "peer", l.peer)
	l.m.endpoint.Drop(l.peer, redialed)
	return took, nil
}

// connect dials, and sends the first probe.
func (l *linkProbe) connect() (time.Duration, error) {
	ctx, cancel := context.WithTimeout(l.m.life, echoTimeout/2)
	defer cancel()
	c, err := l.stream.Dial(ctx, l.peer)
	if err != nil {
		return 0, err
	}
	sent := time.Now()
	if _, err := l.exchange(c, echoTimeout/2); err != nil {
		abort(c)
		return 0, err
	}
	l.conn = c
	return time.Since(sent), nil
}

// exchange sends a probe and reads its answer. It returns how many bytes of that are missing.
func (l *linkProbe) exchange(c *link.Conn, timeout time.Duration) (owed int, err error) {
	_ = c.SetDeadline(time.Now().Add(timeout)) // the write reports a closed connection
	if _, err := c.Write(l.buf); err != nil {
		return probeBurst, err
	}
	n, err := io.ReadFull(c, l.buf[:probeBurst])
	return probeBurst - n, err
}

// abort closes a connection without TLS's farewell, which could wait for the peer.
func abort(c *link.Conn) {
	if c != nil {
		c.NetConn().Close()
		c.Close()
	}
}
