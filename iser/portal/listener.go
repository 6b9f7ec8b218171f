package portal

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/isergate/isergate/iser"
	"github.com/isergate/isergate/iser/internal/loglimit"
	"github.com/isergate/isergate/iser/internal/portmap"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/iscsi/pdu"
	"github.com/isergate/isergate/iser/tcp"
)

// Transport says what a portal serves.
type Transport uint8

// Transports.
const (
	TransportAuto Transport = iota // both: each connection's first bytes tell
	TransportTCP                   // iSCSI over TCP
	TransportISER                  // iSER, over connections that begin as iWARP or that change over after login; discovery over TCP too
)

// String returns the word of the configuration.
func (t Transport) String() string {
	switch t {
	case TransportAuto:
		return "auto"
	case TransportTCP:
		return "tcp"
	case TransportISER:
		return "iser"
	}
	return fmt.Sprintf("unknown (%d)", uint8(t))
}

// ParseTransport is the inverse of String.
func ParseTransport(text string) (Transport, error) {
	for t := TransportAuto; t <= TransportISER; t++ {
		if text == t.String() {
			return t, nil
		}
	}
	return 0, fmt.Errorf("invalid transport %q: use tcp, iser or auto", text)
}

// Defaults of Options.
const (
	DefaultTimeout              = 10 * time.Second
	DefaultMaxPending           = 256
	DefaultMaxPendingPerAddress = 64
)

// Of what anybody who reaches a portal can cause, logBurst lines are logged, and then one for each logInterval.
const (
	logBurst    = 20
	logInterval = time.Second
)

// Options of a Listener. The zero value of a field means its default.
type Options struct {
	Transport Transport
	Provider  Provider
	// IPv4Only keeps the adapters of a wildcard portal off IPv6. Go reports 0.0.0.0 as [::].
	IPv4Only bool
	// AddressPending means that no interface has the address yet, so ProviderVerbs needs no adapter at first.
	AddressPending bool
	// Observer, if set, is told when a binding gets an error, and when that clears.
	Observer interface{ BindingChanged(Binding) }
	// Refusals, if set, is told of the connections that are turned away before their login.
	Refusals iscsi.RefusalObserver
	// ISER serves iSER. It is needed unless Transport is TransportTCP.
	ISER *ISER

	// Timeout bounds how long a connection may take to show what it is, and then the exchange of MPA frames. Default 10 s.
	Timeout time.Duration
	// MaxPending bounds the connections that have not got so far, and MaxPendingPerAddress those of one IP address. Further ones are
	// closed at once. Defaults 256 and 64.
	MaxPending           int
	MaxPendingPerAddress int
	// Descriptors, if set, gives the lowest file descriptor that a TCP connection may not have. The kernel
	// assigns the lowest free one, so the higher descriptors stay available to the rest of the process.
	Descriptors interface{ DescriptorLimit() uint64 }

	Metrics *Metrics     // nil: none
	Logger  *slog.Logger // nil: slog.Default
}

func (o *Options) ensureDefaults() {
	if o.Timeout == 0 {
		o.Timeout = DefaultTimeout
	}
	if o.MaxPending == 0 {
		o.MaxPending = DefaultMaxPending
	}
	if o.MaxPendingPerAddress == 0 {
		o.MaxPendingPerAddress = DefaultMaxPendingPerAddress
	}
	if o.Metrics == nil {
		o.Metrics = NewMetrics(nil)
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
}

// Validate returns every fault of the options, after their defaults.
func (o Options) Validate() error {
	o.ensureDefaults()
	var errs []error
	bad := func(wrong bool, text string) {
		if wrong {
			errs = append(errs, errors.New("portal: "+text))
		}
	}
	bad(o.Transport > TransportISER, "the transport is unknown")
	bad(o.Transport != TransportTCP && o.ISER == nil, "ISER is required")
	bad(o.Provider > ProviderVerbs, "the provider is unknown")
	bad(o.Provider == ProviderVerbs && o.Transport == TransportTCP, "ProviderVerbs needs a transport that includes iSER")
	bad(o.Timeout < 0, "Timeout is negative")
	bad(o.MaxPending < 0 || o.MaxPendingPerAddress < 0, "a limit is negative")
	return errors.Join(errs...)
}

// Listener makes a Datamover of each connection that it accepts: which one, the first bytes of the connection tell. It implements
// iscsi.Listener. No connection holds up another one.
type Listener struct {
	l    net.Listener // nil if only adapters listen
	addr net.Addr
	opt  Options
	logs loglimit.Limit // of lines that anybody who reaches the portal can cause

	ready  chan accepted
	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	done   sync.WaitGroup // everything that Close waits for
	once   sync.Once

	mu sync.Mutex
	// The fields below are guarded by mu.
	pending  map[peer]string // by address
	perAddr  map[string]int
	bindings []Binding
}

// peer is a TCP connection or an RDMA connection request.
type peer interface{ RemoteAddr() net.Addr }

// accepted is what Accept returns.
type accepted struct {
	dm  iscsi.Datamover
	err error
}

var _ iscsi.Listener = (*Listener)(nil)

// Serve returns a Listener on l, which it owns. It names every fault of the options.
func Serve(l net.Listener, o Options) (*Listener, error) { return serve(l, nil, o) }

func serve(l net.Listener, addr net.Addr, o Options) (*Listener, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	o.ensureDefaults()
	p := &Listener{l: l, addr: addr, opt: o, ready: make(chan accepted), pending: make(map[peer]string), perAddr: make(map[string]int)}
	p.logs.Init(logBurst, logInterval)
	p.ctx, p.cancel = context.WithCancel(context.Background())
	if l != nil {
		p.addr = l.Addr()
		p.done.Go(p.run)
		p.startPortMapper()
	}
	if o.Provider != ProviderIWARP && o.Transport != TransportTCP {
		if err := p.startVerbs(); err != nil {
			p.Close()
			return nil, err
		}
	}
	return p, nil
}

// startPortMapper answers the iWARP port mapper at the address of a portal that serves software iWARP.
func (l *Listener) startPortMapper() {
	socket, isReal := l.l.(*net.TCPListener)
	if !isReal || l.opt.Transport == TransportTCP || l.opt.Provider == ProviderVerbs {
		return
	}
	a := socket.Addr().(*net.TCPAddr)
	mapper := net.UDPAddr{IP: a.IP, Port: portmap.Port, Zone: a.Zone}
	l.done.Go(func() { portmap.Serve(l.ctx, mapper.String(), l.opt.Logger) })
}

// Addr implements iscsi.Listener.
func (l *Listener) Addr() net.Addr { return l.addr }

// Accept implements iscsi.Listener. It returns connections in the order in which they showed what they are.
func (l *Listener) Accept() (iscsi.Datamover, error) {
	select {
	case a := <-l.ready:
		return a.dm, a.err
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Close stops accepting, and closes the connections that Accept has not returned. It waits for them. Others stay. It is idempotent.
func (l *Listener) Close() error {
	var err error
	l.once.Do(func() {
		if l.l != nil {
			err = l.l.Close()
		}
		l.cancel()
		l.mu.Lock()
		for p := range l.pending {
			if nc, ok := p.(net.Conn); ok {
				nc.Close()
			}
		}
		l.mu.Unlock()
	})
	l.done.Wait()
	return err
}

// spare is a file descriptor that is kept for a connection that comes when there is no other: it is accepted and closed. Without it such
// a connection would wait in the system's queue, with nobody telling its initiator anything.
type spare struct{ f *os.File }

// keep reports whether there is a spare descriptor, which it takes if need be.
func (s *spare) keep() bool {
	if s.f == nil {
		s.f, _ = os.Open(os.DevNull)
	}
	return s.f != nil
}

// use gives the descriptor up, and reports whether there was one.
func (s *spare) use() bool {
	if s.f == nil {
		return false
	}
	s.f.Close()
	s.f = nil
	return true
}

// hasFilesFor reports whether a connection leaves the spare descriptor and the process's reserve free.
func (l *Listener) hasFilesFor(nc net.Conn, s *spare) bool {
	ok := s.keep()
	if socket, isSocket := nc.(syscall.Conn); ok && isSocket && l.opt.Descriptors != nil {
		if raw, err := socket.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { ok = uint64(fd) < l.opt.Descriptors.DescriptorLimit() }) // it fails only once nc is closed
		}
	}
	return ok
}

// run accepts connections.
func (l *Listener) run() {
	var spare spare
	defer spare.use()
	for {
		spare.keep()
		nc, err := l.l.Accept()
		if (errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)) && spare.use() {
			nc, err = l.l.Accept()
		}
		if err == nil && !l.hasFilesFor(nc, &spare) {
			l.opt.Metrics.first.WithLabelValues(firstRefused).Inc()
			l.log(nc, slog.LevelError, "connection refused: too many open files; raise the limit of file descriptors (systemd: LimitNOFILE=) or connect fewer initiators")
			nc.Close()
			continue
		}
		if err != nil {
			// Whoever calls Accept decides how soon to try again.
			if !l.deliver(accepted{err: err}) || errors.Is(err, net.ErrClosed) {
				return
			}
			continue
		}
		if !l.enter(nc) {
			if l.ctx.Err() == nil {
				l.log(nc, slog.LevelWarn, "connection refused: too many logins in progress",
					"limit", l.opt.MaxPending, "limit_per_address", l.opt.MaxPendingPerAddress)
				l.refuse(nc, pdu.LoginOutOfResources, "too many logins in progress")
			}
			l.opt.Metrics.first.WithLabelValues(firstRefused).Inc()
			nc.Close()
			continue
		}
		l.done.Go(func() { l.sort(nc) })
	}
}

// deliver hands a to Accept. It reports false if that is over.
func (l *Listener) deliver(a accepted) bool {
	select {
	case l.ready <- a:
		return true
	case <-l.ctx.Done():
		return false
	}
}

// enter counts a connection among those that are pending, unless a limit forbids it.
func (l *Listener) enter(nc peer) bool {
	host := nc.RemoteAddr().String()
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() != nil || len(l.pending) >= l.opt.MaxPending || l.perAddr[host] >= l.opt.MaxPendingPerAddress {
		return false
	}
	l.pending[nc] = host
	l.perAddr[host]++
	return true
}

// leave takes a connection out of that count.
func (l *Listener) leave(nc peer) {
	l.mu.Lock()
	defer l.mu.Unlock()
	host, ok := l.pending[nc]
	if !ok {
		return
	}
	delete(l.pending, nc)
	if l.perAddr[host]--; l.perAddr[host] == 0 {
		delete(l.perAddr, host)
	}
}

// sort makes a Datamover of one connection, and delivers it.
func (l *Listener) sort(nc net.Conn) {
	defer l.leave(nc)
	ctx, cancel := context.WithTimeout(l.ctx, l.opt.Timeout)
	defer cancel()
	read, mpa, err := peek(nc, time.Now().Add(l.opt.Timeout))
	if err != nil {
		nc.Close()
		l.opt.Metrics.first.WithLabelValues(firstNothing).Inc()
		return
	}
	var dm iscsi.Datamover
	if mpa {
		l.opt.Metrics.first.WithLabelValues(firstMPA).Inc()
		c := l.message(ctx, nc, read)
		if c == nil {
			return
		}
		dm = c
	} else {
		l.opt.Metrics.first.WithLabelValues(firstISCSI).Inc()
		if l.opt.Transport == TransportTCP {
			dm = tcp.NewConnAfter(nc, read)
		} else {
			dm = newStream(l, nc, read)
		}
	}
	if !l.deliver(accepted{dm: dm}) {
		dm.Close(false)
	}
}

// message answers an MPA request: the login follows in messages (ISER-D1, mode A). It returns nil if the connection is closed.
func (l *Listener) message(ctx context.Context, nc net.Conn, read []byte) *iser.Conn {
	refusal := ""
	if l.opt.Transport == TransportTCP {
		refusal = "iSER connection refused: this portal serves TCP only; give it transport=auto or transport=iser, or let the initiator log in over TCP"
	} else if l.opt.Provider == ProviderVerbs {
		refusal = "iSER connection refused: this portal does not serve software iWARP; give it provider=auto"
	}
	if refusal != "" {
		l.log(nc, slog.LevelWarn, refusal)
		l.result(byMessage, notServed)
		l.refuse(nc, pdu.LoginUnsupportedType, refusal)
		nc.Close()
		return nil
	}
	r, err := l.opt.ISER.respond(ctx, nc, read)
	if err != nil {
		l.log(nc, slog.LevelDebug, "no MPA request", "err", err)
		l.result(byMessage, noRequest)
		nc.Close()
		return nil
	}
	return l.establish(ctx, l.opt.ISER.target, r)
}

// establish accepts a connection request. It returns nil if that fails.
func (l *Listener) establish(ctx context.Context, target *iser.Target, r *watched) *iser.Conn {
	c, err := target.Accept(ctx, r)
	if err != nil {
		l.log(r, slog.LevelInfo, "iSER connection setup failed", "err", err)
		l.result(byMessage, outcome(err))
		if errors.Is(err, iscsi.ErrResources) {
			l.refuse(r, pdu.LoginOutOfResources, err.Error())
		}
		return nil
	}
	l.result(byMessage, established)
	l.opt.Metrics.watch(r)
	return c
}

// refuse reports a connection that is turned away before its login.
func (l *Listener) refuse(nc peer, status pdu.LoginStatus, reason string) {
	if l.opt.Refusals != nil {
		l.opt.Refusals.LoginRefused(iscsi.Refusal{Address: nc.RemoteAddr().String(), Status: status, Reason: reason})
	}
}

// log writes a line about a connection, unless there were too many; the next one says how many.
func (l *Listener) log(nc peer, level slog.Level, msg string, attrs ...any) {
	if !l.opt.Logger.Enabled(l.ctx, level) {
		return
	}
	left, ok := l.logs.Allow()
	if !ok {
		return
	}
	if left > 0 {
		attrs = append(attrs, "unlogged", left)
	}
	l.opt.Logger.With("portal", l.Addr().String(), "remote", nc.RemoteAddr().String()).Log(l.ctx, level, msg, attrs...)
}

func (l *Listener) result(login, result string) {
	l.opt.Metrics.requests.WithLabelValues(login, result).Inc()
}

func outcome(err error) string {
	if errors.Is(err, iscsi.ErrResources) {
		return noMemory
	}
	return failed
}
