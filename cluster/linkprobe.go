package cluster

import (
	"context"
	"errors"
	"io"
	"net"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/link"
	"github.com/isergate/isergate/internal/network"
)

// dialTimeout bounds a new probe connection and its first answer.
const dialTimeout = echoTimeout / 2

// linkProbe is the probe connection to one peer. It stands in for the other connections with that
// peer: when it goes silent, they are replaced by a kind that works.
type linkProbe struct {
	m      *Member
	stream *link.Stream
	peer   uuid.UUID
	buf    []byte
	conn   *link.Conn // nil while there is none
}

// roundTrip sends one probe in full segments, and returns how long its answer took. The probe has so
// many blocks of probeBytes, or probeBurst of them if it needs a new connection.
func (l *linkProbe) roundTrip(blocks int) (took time.Duration, err error) {
	old, owed, sent := l.conn, 0, time.Now()
	silence := 2 * max(l.m.opt.Heartbeat, probeInterval)
	narrowed := l.m.endpoint.Narrowed(l.peer)
	switch {
	case old != nil:
		owed, err = l.exchange(old, blocks, sent.Add(silence))
		took = time.Since(sent)
	case narrowed:
		l.conn, took, err = l.connect(l.m.life, dialTimeout)
	default:
		l.conn, took, err = l.connect(l.m.life, silence)
	}
	if err == nil {
		l.narrow(false)
		return took, nil
	}
	l.conn = nil
	defer abort(old)
	if narrowed || !isTimeout(err) {
		return 0, err
	}

	// Small segments show whether the peer is there at all, and how long an answer may take.
	redialed := time.Now()
	small, _, err := l.connect(network.WithSmallSegments(l.m.life), dialTimeout)
	if abort(small); err != nil {
		return 0, err
	}
	deadline := time.Now().Add(silence/4 + 4*time.Since(redialed))
	l.conn, took, err = l.connect(l.m.life, time.Until(deadline))
	switch {
	case old != nil && l.answers(old, owed, deadline): // the link is only slow, or a process was paused
		return time.Since(sent), nil
	case isTimeout(err):
		l.narrow(true)
	case err == nil && old != nil:
		l.m.opt.Logger.Warn("the connections to a peer have gone silent, but a new one works: replacing them", "peer", l.peer)
		l.m.endpoint.Drop(l.peer, redialed)
	}
	return took, err
}

func (l *linkProbe) narrow(on bool) {
	switch changed := l.m.endpoint.Narrow(l.peer, on); {
	case changed && on:
		l.m.opt.Logger.Warn("the link to a peer drops large packets: using small ones; check the MTU", "peer", l.peer)
	case changed:
		l.m.opt.Logger.Info("the link to a peer passes large packets again", "peer", l.peer)
	}
}

// connect dials, and returns the connection once it has answered a probe.
func (l *linkProbe) connect(ctx context.Context, timeout time.Duration) (*link.Conn, time.Duration, error) {
	deadline := time.Now().Add(timeout)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	c, err := l.stream.Dial(ctx, l.peer)
	if err != nil {
		return nil, 0, err
	}
	sent := time.Now()
	if _, err := l.exchange(c, probeBurst, deadline); err != nil {
		abort(c)
		return nil, 0, err
	}
	return c, time.Since(sent), nil
}

// exchange sends a probe and reads its answer. It returns how many bytes of that are missing.
func (l *linkProbe) exchange(c *link.Conn, blocks int, deadline time.Time) (owed int, err error) {
	_ = c.SetDeadline(deadline) // the write reports a closed connection
	if _, err := c.Write(l.buf[:blocks*probeBytes]); err != nil {
		return blocks, err
	}
	n, err := io.ReadFull(c, l.buf[:blocks])
	return blocks - n, err
}

// answers reports whether the rest of an overdue answer arrives by the deadline. A passed deadline
// would fail the read even if the answer is there, so it always waits a little.
func (l *linkProbe) answers(c *link.Conn, owed int, deadline time.Time) bool {
	_ = c.SetReadDeadline(time.Now().Add(max(time.Until(deadline), probeInterval/10))) // the read reports a closed connection
	_, err := io.ReadFull(c, l.buf[:owed])
	return err == nil
}

func isTimeout(err error) bool {
	var e net.Error
	return errors.As(err, &e) && e.Timeout()
}

// abort closes a connection without TLS's closing alert, which could wait for the peer.
func abort(c *link.Conn) {
	if c != nil {
		c.NetConn().Close()
		c.Close()
	}
}
