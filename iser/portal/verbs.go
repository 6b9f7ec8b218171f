package portal

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/isergate/isergate/iser"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/iscsi/pdu"
	"github.com/isergate/isergate/iser/rdma"
	"github.com/isergate/isergate/iser/verbs"
)

// Provider says what carries iSER at a portal.
type Provider uint8

// Providers.
const (
	ProviderIWARP Provider = iota // software iWARP
	ProviderAuto                  // software iWARP, and each RoCE or InfiniBand adapter that can be used
	ProviderVerbs                 // adapters only; Serve fails unless there is one, and all can be used
)

// scanInterval is how often a portal looks for adapters and addresses that came or went.
const scanInterval = time.Second

// ErrSharedPort is why an iWARP adapter is not used at a portal that serves TCP.
var ErrSharedPort = errors.New("an iWARP adapter cannot share a port with TCP: to use it, start the gateway with a portal on another port that has provider=verbs")

// Binding is one address of a portal on an RDMA adapter.
type Binding struct {
	Address netip.AddrPort
	Link    verbs.Link // zero if the adapter could not be opened
	Err     error      // why it is not served; nil if it is

	stop   context.CancelFunc
	closed chan struct{} // closed when the listener has ended
}

// Bindings returns the portal's addresses that are on an adapter, or were until it was removed.
func (l *Listener) Bindings() []Binding {
	l.mu.Lock()
	bindings := slices.Clone(l.bindings)
	l.mu.Unlock()
	if len(bindings) == 0 {
		return nil
	}
	for _, link := range l.opt.ISER.adapters.links() {
		for i, b := range bindings {
			if b.Link.Device == link.Device && b.Link.Port == link.Port {
				bindings[i].Link = link
			}
		}
	}
	return bindings
}

// LinksAt returns the links of the adapters that have an address of a portal.
func LinksAt(a *net.TCPAddr) (links []verbs.Link, err error) {
	addresses, err := expand(a)
	for _, a := range addresses {
		if _, link, err := verbs.Locate(a.Addr()); err == nil {
			links = append(links, link)
		} else if !errors.Is(err, verbs.ErrNoDevice) {
			return nil, err
		}
	}
	return links, err
}

// ServeVerbs is Serve with ProviderVerbs and without a TCP listener, as an iWARP adapter needs.
func ServeVerbs(a *net.TCPAddr, o Options) (*Listener, error) {
	o.Provider = ProviderVerbs
	return serve(nil, a, o)
}

// expand returns the addresses of a portal that an adapter may have. Each gets its own listener:
// a wildcard listener would claim the TCP port on every iWARP device, and fail if one refuses.
func expand(a *net.TCPAddr) (list []netip.AddrPort, err error) {
	all := []net.Addr{&net.IPNet{IP: a.IP}}
	if a.IP == nil || a.IP.IsUnspecified() {
		all, err = net.InterfaceAddrs()
	}
	for _, x := range all {
		if n, ok := x.(*net.IPNet); ok {
			ip, _ := netip.AddrFromSlice(n.IP)
			if ip = ip.Unmap(); !ip.IsLoopback() && (ip.Is4() || a.IP.To4() == nil && !ip.IsLinkLocalUnicast()) {
				list = append(list, netip.AddrPortFrom(ip, uint16(a.Port)))
			}
		}
	}
	slices.SortFunc(list, netip.AddrPort.Compare)
	return slices.Compact(list), err
}

// startVerbs listens on the adapters, and follows their changes until Close.
func (l *Listener) startVerbs() error {
	a, ok := l.addr.(*net.TCPAddr)
	if ok && l.opt.IPv4Only && a.IP.IsUnspecified() {
		a = &net.TCPAddr{IP: net.IPv4zero, Port: a.Port}
	}
	if ok && !a.IP.IsLoopback() {
		l.scan(a)
		l.done.Go(func() {
			for tick := time.Tick(scanInterval); ; {
				select {
				case <-tick:
					l.scan(a)
				case <-l.ctx.Done():
					return
				}
			}
		})
	}
	if l.opt.Provider != ProviderVerbs || l.opt.AddressPending {
		return nil
	}
	bindings := l.Bindings()
	for _, b := range bindings {
		if b.Err != nil {
			return b.Err
		}
	}
	if len(bindings) == 0 {
		return fmt.Errorf(`%w: use the address of an interface that "rdma link" lists, or provider=auto`, verbs.ErrNoDevice)
	}
	return nil
}

// scan reconciles the listeners with the machine's addresses and adapters.
func (l *Listener) scan(portal *net.TCPAddr) {
	old := map[netip.AddrPort]Binding{}
	for _, b := range l.bindings { // only scan writes them
		old[b.Address] = b
	}
	if len(old) == 0 && !l.opt.ISER.adapters.present() {
		return
	}
	addresses, err := expand(portal)
	if err != nil {
		return // keep the listeners until the next scan
	}
	var next []Binding
	for _, address := range addresses {
		was := old[address]
		delete(old, address)
		b := l.bind(address, was)
		if l.lacksAdapter(b) {
			continue
		}
		next = append(next, b)
		log := l.opt.Logger.With("portal", address.String(), "device", b.Link.Device)
		if b.Err == nil && b.closed != was.closed {
			log.Info("serving iSER on an RDMA adapter", "link", b.Link.Type)
		} else if b.Err != nil && (was.Err == nil || was.Err.Error() != b.Err.Error()) {
			log.Warn("RDMA adapter not in use", "err", b.Err)
		}
		if (b.Err == nil) != (was.Err == nil) && l.opt.Observer != nil {
			l.opt.Observer.BindingChanged(b)
		}
	}
	for _, b := range old {
		b.close()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.bindings = next
}

// lacksAdapter reports whether a binding's address is on no adapter, and never was. If the adapters
// cannot be opened, sysfs tells, unless the portal requires one and must give that reason.
func (l *Listener) lacksAdapter(b Binding) bool {
	if b.Link.Device != "" {
		return false
	}
	if errors.Is(b.Err, verbs.ErrNoDevice) {
		return true
	}
	return l.opt.Provider != ProviderVerbs && !l.opt.ISER.adapters.carries(b.Address.Addr())
}

func (b Binding) listening() bool {
	select {
	case <-b.closed:
		return false
	default:
		return b.closed != nil
	}
}

func (b Binding) close() {
	if b.stop != nil {
		b.stop()
		<-b.closed
	}
}

// bind returns the current binding of an address, given the previous one.
func (l *Listener) bind(address netip.AddrPort, was Binding) Binding {
	adapters := l.opt.ISER.adapters
	device, link, err := adapters.locate(address.Addr())
	if err == nil && was.listening() && link == was.Link {
		return was
	}
	was.close()
	b := Binding{Address: address, Link: link, Err: err}
	if err != nil {
		if b.Link = was.Link; b.Link.Device != "" && errors.Is(err, verbs.ErrNoDevice) {
			b.Err = fmt.Errorf(`%w any more: check "rdma link" and the kernel's log`, verbs.ErrNoDevice)
		}
		return b
	}
	if link.Type == verbs.IWARP && l.l != nil {
		b.Err = ErrSharedPort
		return b
	}
	var target *iser.Target
	var listener rdma.Listener
	if listener, b.Err = device.Listen(l.ctx, address.String()); b.Err != nil {
		return b
	}
	if target, b.Err = adapters.target(device); b.Err != nil {
		listener.Close()
		return b
	}
	ctx, stop := context.WithCancel(l.ctx)
	b.stop, b.closed = stop, make(chan struct{})
	l.done.Go(func() {
		defer close(b.closed)
		defer listener.Close()
		for {
			r, err := listener.Accept(ctx)
			if err != nil {
				return
			}
			l.done.Go(func() { l.acceptVerbs(target, link, r) })
		}
	})
	return b
}

func (l *Listener) acceptVerbs(target *iser.Target, link verbs.Link, r rdma.Request) {
	if !l.enter(r) {
		l.log(r, slog.LevelWarn, "connection refused: too many logins in progress")
		l.result(byMessage, noMemory)
		l.refuse(r, pdu.LoginOutOfResources, "too many logins in progress")
		_ = r.Reject(nil)
		return
	}
	defer l.leave(r)
	ctx, cancel := context.WithTimeout(l.ctx, l.opt.Timeout)
	defer cancel()
	if c := l.establish(ctx, target, &watched{Request: r}); c != nil && !l.deliver(accepted{dm: &adapterConn{c, link}}) {
		c.Close(false)
	}
}

// adapterConn is a connection that names its adapter.
type adapterConn struct {
	*iser.Conn
	link verbs.Link
}

func (c *adapterConn) Traits() iscsi.Traits {
	t := c.Conn.Traits()
	t.Device, t.Link = c.link.Device, c.link.Type
	return t
}
