package objectstore

import (
	"cmp"
	"context"
	"maps"
	"net"
	"slices"
	"sync"
	"time"
)

const (
	// dialStagger is how long a dial runs before the next address is tried beside it (RFC 8305).
	dialStagger = 250 * time.Millisecond
	// avoidFor is how long an address that has failed is tried after the others.
	avoidFor = 10 * time.Minute
)

// addressDialer connects to whichever address of a host answers, and tries those that have failed
// last. A net.Dialer would spend seconds on the same dead address for every connection.
type addressDialer struct {
	lookup  func(ctx context.Context, host string) ([]net.IPAddr, error)
	connect func(ctx context.Context, network, address string) (net.Conn, error)

	mu      sync.Mutex           // guards what follows
	failed  map[string]time.Time // by IP address and port
	several bool                 // the last lookup returned more than one address
}

func newAddressDialer(d *net.Dialer) *addressDialer {
	return &addressDialer{lookup: d.Resolver.LookupIPAddr, connect: d.DialContext, failed: map[string]time.Time{}}
}

// avoid moves addresses to the end of the dial order.
func (d *addressDialer) avoid(addresses ...string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, address := range addresses {
		d.failed[address] = time.Now()
	}
}

// hasAlternative reports whether a new connection could reach another address.
func (d *addressDialer) hasAlternative() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.several
}

// order returns the addresses to dial. The other IP family comes second, because a missing route
// affects a whole family.
func (d *addressDialer) order(ips []net.IPAddr, port string) []string {
	other := slices.IndexFunc(ips, func(a net.IPAddr) bool { return (a.IP.To4() == nil) != (ips[0].IP.To4() == nil) })
	addresses := make([]string, len(ips))
	for i, ip := range ips {
		addresses[i] = net.JoinHostPort(ip.String(), port)
	}
	if other > 1 {
		addresses[1], addresses[other] = addresses[other], addresses[1]
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.several = len(addresses) > 1
	maps.DeleteFunc(d.failed, func(_ string, at time.Time) bool { return time.Since(at) > avoidFor })
	slices.SortStableFunc(addresses, func(a, b string) int { return d.failed[a].Compare(d.failed[b]) })
	return addresses
}

// dial has the contract of net.Dialer.DialContext.
func (d *addressDialer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil || host == "" {
		return d.connect(ctx, network, address)
	}
	ips, err := d.lookup(ctx, host)
	if err == nil && len(ips) == 0 {
		err = &net.DNSError{Err: "no addresses", Name: host, IsNotFound: true}
	}
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	return d.race(ctx, network, d.order(ips, port))
}

// race returns the first connection, or the first error if all addresses fail. Earlier dials keep
// running, because they may only be slow.
func (d *addressDialer) race(ctx context.Context, network string, addresses []string) (winner net.Conn, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		index int
		conn  net.Conn
		err   error
	}
	results := make(chan result)
	for started, ended := 0, 0; ; {
		var stagger <-chan time.Time
		if winner == nil && started < len(addresses) {
			go func(i int) {
				c, err := d.connect(ctx, network, addresses[i])
				results <- result{i, c, err}
			}(started)
			started++
			stagger = time.After(dialStagger)
		}
		if ended == started {
			return winner, err
		}
		select {
		case <-stagger:
		case r := <-results:
			ended++
			switch {
			case winner == nil && r.err == nil:
				winner, err = r.conn, nil
				d.avoid(addresses[:r.index]...)
				cancel()
			case winner == nil:
				err = cmp.Or(err, r.err)
			case r.err == nil:
				r.conn.Close()
			}
		}
	}
}
