//go:build !linux

package nowait

import (
	"errors"
	"net"
)

// Socket is for Linux. Elsewhere, callers use package net.
type Socket struct{}

// NewSocket returns nil.
func NewSocket(net.Conn, func([]byte, int) []byte) *Socket { return nil }

// Read is never called.
func (*Socket) Read([]byte, int) (int, error) { return 0, errors.ErrUnsupported }

// Write is never called.
func (*Socket) Write([]byte) (int, error) { return 0, errors.ErrUnsupported }
