// Package simnet is a network in memory, for tests in simulated time. Code that opens its sockets
// through package network uses it for the addresses that it hands out.
package simnet

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/network"
)

// The ports of a simulated node.
const (
	PortalPort = 23260 + iota
	ClusterPort
	APIPort
)

// FirstSubnet is the lowest second byte of a simulated address. Real sockets must stay below it.
const FirstSubnet = 64

var (
	subnets    sync.Map // the subnets in use, so that parallel worlds have different addresses
	interfaces sync.Map // *Interface by netip.Addr
)

func init() {
	network.Simulated = func(address string) network.Host {
		a, _ := netip.ParseAddrPort(address)
		if i, ok := interfaces.Load(a.Addr()); ok {
			return i.(*Interface)
		}
		return nil
	}
}

// Network is a network in memory. Its addresses are 127.subnet.x.y. Power and Isolate reset
// connections. Silence and LoseLargePackets drop data without a sign.
type Network struct {
	mu         sync.Mutex // guards the network, its interfaces and its listeners
	subnet     byte
	interfaces []*Interface
	listeners  map[string]*listener
	lastDial   time.Time
	burst      int // of dials at lastDial
}

// New returns a network that lasts until the test ends.
func New(t testing.TB) *Network {
	n := &Network{subnet: FirstSubnet, listeners: map[string]*listener{}}
	for ; ; n.subnet++ {
		if _, taken := subnets.LoadOrStore(n.subnet, true); !taken {
			break
		}
	}
	t.Cleanup(func() {
		for _, i := range n.interfaces {
			interfaces.Delete(i.ip)
		}
		subnets.Delete(n.subnet)
	})
	return n
}

// Interface connects one machine. It implements network.Host.
type Interface struct {
	net           *Network
	ip            netip.Addr
	off, isolated bool
	dialed        uint16
	conns         []*conn
	losesLarge    atomic.Bool
	frozen        atomic.Bool
	suspended     atomic.Bool
	Delay         atomic.Int64 // nanoseconds until what it sends arrives
}

// NewInterface connects another machine, at the next address.
func (n *Network) NewInterface() *Interface {
	n.mu.Lock()
	defer n.mu.Unlock()
	number := len(n.interfaces) + 1
	i := &Interface{net: n, ip: netip.AddrFrom4([4]byte{127, n.subnet, byte(number >> 8), byte(number)})}
	n.interfaces = append(n.interfaces, i)
	interfaces.Store(i.ip, i)
	return i
}

// Address returns the address of one of its ports.
func (i *Interface) Address(port uint16) string { return netip.AddrPortFrom(i.ip, port).String() }

// Power switches the machine on or off.
func (i *Interface) Power(on bool) { i.change(func() { i.off = !on }) }

// Isolate blocks or unblocks connections to and from ClusterPort.
func (i *Interface) Isolate(on bool) { i.change(func() { i.isolated = on }) }

// Silence makes the open connections to and from ClusterPort deliver nothing more, not even their
// end, as when a router forgets them. New connections work.
func (i *Interface) Silence() {
	i.eachPeerPipe(func(p *pipe) { p.silent = true })
}

// LoseLargePackets stalls each connection to or from ClusterPort at its next write above an Ethernet
// frame, unless it was dialed with small segments. Stalled data arrives when the loss ends.
func (i *Interface) LoseLargePackets(on bool) {
	if i.losesLarge.Store(on); !on {
		i.eachPeerPipe(func(p *pipe) { p.stalled = false })
	}
}

// Freeze holds back everything on old and new connections to and from ClusterPort, as when the
// machine stands still. The data arrives when the freeze ends.
func (i *Interface) Freeze(on bool) {
	i.frozen.Store(on)
	i.eachPeerPipe(func(*pipe) {}) // wakes the readers
}

// Suspend is Freeze for all ports, so it also holds back what hosts and API clients exchange.
func (i *Interface) Suspend(on bool) {
	i.suspended.Store(on)
	i.net.mu.Lock()
	defer i.net.mu.Unlock()
	for _, c := range i.conns { // wakes the readers
		c.in.change(func() {})
		c.out.change(func() {})
	}
}

func (c *conn) frozen() bool {
	if c.at.suspended.Load() || c.far.suspended.Load() {
		return true
	}
	return c.betweenPeers() && (c.at.frozen.Load() || c.far.frozen.Load())
}

const ethernetFrame = 1500

func (i *Interface) eachPeerPipe(change func(*pipe)) {
	i.net.mu.Lock()
	defer i.net.mu.Unlock()
	for _, c := range i.conns {
		if c.betweenPeers() {
			c.in.change(func() { change(c.in) })
			c.out.change(func() { change(c.out) })
		}
	}
}

func (i *Interface) blocks(port uint16) bool { return i.off || i.isolated && port == ClusterPort }

// change calls f, and ends the connections that are blocked afterwards.
func (i *Interface) change(f func()) {
	i.net.mu.Lock()
	defer i.net.mu.Unlock()
	f()
	blocked := slices.DeleteFunc(slices.Clone(i.conns), func(c *conn) bool {
		return !i.blocks(c.local.Port()) && !i.blocks(c.remote.Port())
	})
	for _, c := range blocked { // first, so that no reaction to the failure gets out
		c.out.end(io.EOF)
	}
	for _, c := range blocked {
		c.in.end(syscall.ECONNRESET)
	}
}

// Listen implements network.Host.
func (i *Interface) Listen(_, address string) (net.Listener, error) {
	i.net.mu.Lock()
	defer i.net.mu.Unlock()
	if i.net.listeners[address] != nil {
		return nil, syscall.EADDRINUSE
	}
	l := &listener{at: i, address: netip.MustParseAddrPort(address), backlog: make(chan *conn, 256)}
	i.net.listeners[address] = l
	return l, nil
}

// DialContext implements network.Host.
func (i *Interface) DialContext(ctx context.Context, _, address string) (net.Conn, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if i.net.inLongBurst() {
		runtime.Gosched()
	}
	i.net.mu.Lock()
	defer i.net.mu.Unlock()
	l := i.net.listeners[address]
	if l == nil || i.blocks(l.address.Port()) || l.at.blocks(l.address.Port()) || len(l.backlog) == cap(l.backlog) {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	i.dialed++
	near := &conn{at: i, local: netip.AddrPortFrom(i.ip, 1<<15|i.dialed), remote: l.address, in: newPipe(), out: newPipe()}
	far := &conn{at: l.at, local: near.remote, remote: near.local, in: near.out, out: near.in}
	near.far, far.far = l.at, i
	near.small = network.HasSmallSegments(ctx)
	far.small = near.small
	i.conns = append(i.conns, near)
	l.at.conns = append(l.at.conns, far)
	l.backlog <- far
	return near, nil
}

// inLongBurst counts a dial, and reports whether very many have come at this instant. The replay build
// has no time slices, so a loop that redials must yield, or it starves the goroutine that would end it.
// Raft's leadership transfer has such a loop during a shutdown.
func (n *Network) inLongBurst() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if now := time.Now(); !now.Equal(n.lastDial) {
		n.lastDial, n.burst = now, 0
	}
	n.burst++
	return n.burst > 1000
}

type listener struct {
	at      *Interface
	address netip.AddrPort
	backlog chan *conn
	closing sync.Once
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.address) }

func (l *listener) Accept() (net.Conn, error) {
	if c, ok := <-l.backlog; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (l *listener) Close() error {
	l.closing.Do(func() {
		l.at.net.mu.Lock()
		delete(l.at.net.listeners, l.address.String())
		l.at.net.mu.Unlock()
		close(l.backlog)
		for c := range l.backlog {
			_ = c.Close()
		}
	})
	return nil
}

// pipe is one direction of a connection. Unlike net.Pipe it never blocks a writer, which may
// hold a mutex.
type pipe struct {
	mu       sync.Mutex
	changed  sync.Cond
	data     bytes.Buffer
	err      error // for the reader; only io.EOF lets it read the remaining data
	deadline time.Time
	delayed  [][]byte // sent, but not yet in data

	silent, stalled bool // the reader gets neither data nor io.EOF
}

func newPipe() *pipe {
	p := new(pipe)
	p.changed.L = &p.mu
	return p
}

func (p *pipe) change(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
	p.changed.Broadcast()
}

func (p *pipe) deliver() {
	p.change(func() {
		p.data.Write(p.delayed[0])
		p.delayed = p.delayed[1:]
	})
}

func (p *pipe) end(err error) {
	p.change(func() {
		if p.err == nil || err != io.EOF {
			p.err = err
		}
	})
}

type conn struct {
	at, far       *Interface
	local, remote netip.AddrPort
	in, out       *pipe
	small         bool // it has small segments
}

func (c *conn) betweenPeers() bool {
	return c.local.Port() == ClusterPort || c.remote.Port() == ClusterPort
}

func (c *conn) loses(b []byte) bool {
	lossy := c.at.losesLarge.Load() || c.far.losesLarge.Load()
	return lossy && len(b) > ethernetFrame && !c.small && c.betweenPeers()
}

func (c *conn) Read(b []byte) (int, error) {
	p := c.in
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		ended := p.err != nil && len(p.delayed) == 0
		readable := p.data.Len() > 0 || ended || len(b) == 0
		switch {
		case p.err != nil && p.err != io.EOF:
			return 0, &net.OpError{Op: "read", Net: "tcp", Err: p.err}
		case !p.deadline.IsZero() && time.Until(p.deadline) <= 0:
			return 0, os.ErrDeadlineExceeded
		case readable && !p.silent && !p.stalled && !c.frozen():
			return p.data.Read(b)
		case p.deadline.IsZero():
			p.changed.Wait()
		default:
			timer := time.AfterFunc(time.Until(p.deadline), func() { p.change(func() {}) })
			p.changed.Wait()
			timer.Stop()
		}
	}
}

func (c *conn) Write(b []byte) (n int, err error) {
	c.out.change(func() {
		c.out.stalled = c.out.stalled || c.loses(b)
		if c.out.err != nil && c.out.err != io.EOF && c.frozen() {
			n = len(b) // the writer cannot know that the other end has closed
		} else if c.out.err != nil {
			err = &net.OpError{Op: "write", Net: "tcp", Err: syscall.EPIPE}
		} else if delay := c.at.Delay.Load(); delay > 0 || len(c.out.delayed) > 0 {
			n, c.out.delayed = len(b), append(c.out.delayed, bytes.Clone(b))
			time.AfterFunc(time.Duration(delay), c.out.deliver)
		} else {
			n, err = c.out.data.Write(b)
		}
	})
	return n, err
}

func (c *conn) Close() error {
	c.at.net.mu.Lock()
	defer c.at.net.mu.Unlock()
	c.at.conns = slices.DeleteFunc(c.at.conns, func(x *conn) bool { return x == c })
	c.in.end(net.ErrClosed)
	c.out.end(io.EOF)
	return nil
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.in.change(func() { c.in.deadline = t })
	return nil
}

func (c *conn) SetDeadline(t time.Time) error    { return c.SetReadDeadline(t) }
func (c *conn) SetWriteDeadline(time.Time) error { return nil }
func (c *conn) LocalAddr() net.Addr              { return net.TCPAddrFromAddrPort(c.local) }
func (c *conn) RemoteAddr() net.Addr             { return net.TCPAddrFromAddrPort(c.remote) }
