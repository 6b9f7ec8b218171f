//go:build !linux

package nowait

import (
	"errors"
	"net"
	"syscall"
)

// Write is an ordinary write(2).
func Write(fd uintptr, b []byte) (int, syscall.Errno) {
	n, err := syscall.Write(int(fd), b)
	errno, _ := err.(syscall.Errno)
	return max(n, 0), errno
}

// Socket is for Linux. Elsewhere, callers use package net.
type Socket struct{}

// NewSocket returns nil.
func NewSocket(net.Conn, func([]byte, int) []byte) *Socket { return nil }

// Read is never called.
func (*Socket) Read([]byte, int) (int, error) { return 0, errors.ErrUnsupported }

// Write is never called.
func (*Socket) Write([]byte) (int, error) { return 0, errors.ErrUnsupported }
