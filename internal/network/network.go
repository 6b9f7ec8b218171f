// Package network opens the TCP sockets of portals and cluster members, so that tests in simulated
// time can replace them.
package network

import (
	"context"
	"net"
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

type system struct{ net.Dialer }

func (*system) Listen(network, address string) (net.Listener, error) {
	return net.Listen(network, address)
}
