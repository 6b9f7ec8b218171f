//go:build !verbs || !cgo

package verbs

import (
	"context"
	"net/netip"
)

// Built reports whether this build can use adapters.
const Built = false

// Load loads the libraries, once.
func Load() error { return ErrNotBuilt }

// Locate returns the adapter that has a local address.
func Locate(netip.Addr) (Device, Link, error) { return nil, Link{}, ErrNotBuilt }

// Route returns the adapter through which a host:port is reached.
func Route(context.Context, string) (Device, Link, error) { return nil, Link{}, ErrNotBuilt }
