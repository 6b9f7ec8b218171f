// Package network opens the TCP sockets of portals and cluster members, so that tests in simulated
// time can replace them.
package network

import (
	"context"
	"errors"
	"net"
	"syscall"
)

// Host is the network stack of one machine.
type Host interface {
	Listen(network, address string) (net.Listener, error)
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

// Simulated returns the simulated machine that has an address, or nil. Only a test package's init
// function sets it.
var Simulated = func(address string) Host { return nil }

// At returns the machine that has an address. Outside tests, that is always the operating system.
func At(address string) Host {
	if h := Simulated(address); h != nil {
		return h
	}
	return new(system)
}

// Listen listens on a TCP address.
func Listen(address string) (net.Listener, error) { return At(address).Listen("tcp", address) }

// Missing reports whether the host of a TCP address is an IP address that this machine lacks now.
func Missing(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil || Simulated(address) != nil {
		return false
	}
	// A bind also detects an IPv6 address that is still tentative, which a list of addresses does not.
	c, err := net.ListenPacket("udp", net.JoinHostPort(host, "0"))
	if err == nil {
		c.Close()
	}
	return errors.Is(err, syscall.EADDRNOTAVAIL)
}

// ListenAhead listens on an address that is Missing. Connections arrive once an interface has it.
func ListenAhead(address string) (net.Listener, error) {
	config := net.ListenConfig{Control: func(_, _ string, socket syscall.RawConn) (err error) {
		// The option applies to IPv6 sockets too.
		closed := socket.Control(func(fd uintptr) { err = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_IP, syscall.IP_FREEBIND, 1) })
		return errors.Join(closed, err)
	}}
	config.SetMultipathTCP(false) // older kernels refuse the option on MPTCP sockets
	return config.Listen(context.Background(), "tcp", address)
}

type system struct{ net.Dialer }

func (*system) Listen(network, address string) (net.Listener, error) {
	return net.Listen(network, address)
}
