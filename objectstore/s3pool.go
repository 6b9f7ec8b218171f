package objectstore

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// checkEvery is how often the socket of a request in flight is examined.
	checkEvery = time.Second
	// suspectAfter is the number of unanswered packets in a row that puts a connection in doubt.
	suspectAfter = 3
	// minSilence is the shortest silence after which such a connection is abandoned.
	minSilence = 4500 * time.Millisecond
	// rotateEvery limits how often server errors replace the idle connections.
	rotateEvery = time.Second
)

var (
	idleKeepAlive = net.KeepAliveConfig{Enable: true, Idle: 30 * time.Second}
	// A request that waits for its response sends nothing else that would reveal a dead connection.
	// The count is the kernel's maximum, which leaves the decision to socketState.dead.
	busyKeepAlive = net.KeepAliveConfig{Enable: true, Idle: checkEvery, Interval: checkEvery, Count: 127}

	errSilent = errors.New("the connection is dead")
)

// pool is a transport on which a retry does not share the fate of the first attempt. It abandons a
// request whose packets go unacknowledged. After any failure it closes the idle connections, which
// took the same path, and new connections prefer another address.
type pool struct {
	*http.Transport
	dialer *addressDialer

	mu      sync.Mutex // guards rotated
	rotated time.Time
}

// RoundTrip implements http.RoundTripper.
func (p *pool) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(req.Context())
	a := &attempt{pool: p, cancel: cancel, ctx: ctx}
	resp, err := p.Transport.RoundTrip(req.WithContext(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: a.watch})))
	if err != nil {
		return nil, a.end(err)
	}
	a.body, a.status, resp.Body = resp.Body, resp.StatusCode, a
	return resp, nil
}

// shouldRotate reports whether a response is a reason to try another server of the store.
func (p *pool) shouldRotate(status int) bool {
	if status < http.StatusInternalServerError || statusSentinel(status, "") != ErrTransient || !p.dialer.hasAlternative() {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.rotated) < rotateEvery {
		return false
	}
	p.rotated = time.Now()
	return true
}

// attempt watches the connection of one request, and is the body of its response.
type attempt struct {
	pool   *pool
	ctx    context.Context
	cancel context.CancelCauseFunc
	body   io.ReadCloser
	status int

	mu        sync.Mutex   // guards what follows
	conn      *net.TCPConn // nil before the request has one, and after its end
	began     time.Time
	timer     *time.Timer
	probing   bool // conn has busyKeepAlive
	suspected bool
	acked     uint64 // socketState.acked at the last check; 0 before the first
}

// watch is called again if net/http repeats the request on another connection.
func (a *attempt) watch(got httptrace.GotConnInfo) {
	c := got.Conn
	if tunnel, ok := c.(*tls.Conn); ok {
		c = tunnel.NetConn()
	}
	if upload, ok := c.(*uploadConn); ok && upload.tcp != nil {
		a.mu.Lock()
		defer a.mu.Unlock()
		if a.timer != nil {
			a.timer.Stop()
		}
		a.conn, a.began, a.probing, a.acked = upload.tcp, time.Now(), false, 0
		a.timer = time.AfterFunc(checkEvery, a.check)
	}
}

func (a *attempt) check() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.conn == nil {
		return
	}
	state, err := readSocketState(a.conn)
	if err != nil {
		return // the watchdog still bounds the request
	}
	if p := progressOf(a.ctx); p != nil && a.acked > 0 && state.acked > a.acked {
		p.acknowledge(int64(state.acked - a.acked))
	}
	a.acked = state.acked
	if !a.probing {
		a.probing = a.conn.SetKeepAliveConfig(busyKeepAlive) == nil
	}
	if state.unanswered >= suspectAfter && !a.suspected {
		a.suspected = true
		a.pool.CloseIdleConnections() // so that other requests need not wait for the verdict
	}
	if age := time.Since(a.began); state.dead(age) {
		_ = a.conn.SetLinger(0) // unsent data would only compete with the retry
		a.cancel(fmt.Errorf("%w: %s has acknowledged nothing for %v", errSilent, a.conn.RemoteAddr(), min(age, state.silence).Round(time.Second)))
		return
	}
	a.timer.Reset(checkEvery)
}

// end stops watching, and returns the error to report in place of err. It may be called again.
func (a *attempt) end(err error) error {
	defer a.cancel(nil)
	failed := err != nil
	switch cause := context.Cause(a.ctx); {
	case !failed:
	case errors.Is(cause, errSilent):
		err = cause
	case a.ctx.Err() == context.Canceled && !errors.As(cause, new(*stalledError)):
		failed = false // the caller lost interest, as in the slower of two hedged reads
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.conn == nil {
		return err
	}
	a.timer.Stop()
	if a.probing {
		_ = a.conn.SetKeepAliveConfig(idleKeepAlive) // fails only on a closed connection
	}
	if failed || a.pool.shouldRotate(a.status) {
		a.pool.dialer.avoid(a.conn.RemoteAddr().String())
		a.pool.CloseIdleConnections()
	}
	a.conn = nil
	return err
}

// Read implements io.Reader.
func (a *attempt) Read(b []byte) (int, error) {
	n, err := a.body.Read(b)
	if err == io.EOF {
		_ = a.end(nil) // returns nil
	} else if err != nil {
		err = a.end(err)
	}
	return n, err
}

// Close implements io.Closer.
func (a *attempt) Close() error { return a.end(a.body.Close()) }

// socketState is what the kernel knows about the peer of a connection.
type socketState struct {
	unanswered int           // retransmissions or probes in a row
	silence    time.Duration // since the peer's last packet
	roundTrip  time.Duration
	acked      uint64 // bytes since the connection began
}

func readSocketState(c *net.TCPConn) (socketState, error) {
	socket, err := c.SyscallConn()
	if err != nil {
		return socketState{}, err
	}
	var info *unix.TCPInfo
	closed := socket.Control(func(fd uintptr) { info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) })
	if err := cmp.Or(closed, err); err != nil {
		return socketState{}, err
	}
	return socketState{
		unanswered: int(max(info.Retransmits, info.Probes)),
		silence:    time.Duration(min(info.Last_ack_recv, info.Last_data_recv)) * time.Millisecond,
		roundTrip:  time.Duration(info.Rtt) * time.Microsecond,
		acked:      info.Bytes_acked,
	}, nil
}

// dead reports whether to abandon a request of the given age. A congested link also loses several
// packets in a row, so the limit grows with its delay and with the work that a retry would repeat.
func (s socketState) dead(age time.Duration) bool {
	silence := min(s.silence, age)
	return s.unanswered >= suspectAfter && silence >= minSilence+4*s.roundTrip+(age-silence)/2
}
