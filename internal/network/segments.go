package network

import (
	"context"
	"errors"
	"net"
	"syscall"
)

// SmallSegment is a TCP payload that fits the least MTU of IPv6.
const SmallSegment = 1200

type smallSegmentsKey struct{}

// WithSmallSegments makes a dial limit both directions of its connection to SmallSegment. Such a
// connection also works over a link that silently drops larger packets.
func WithSmallSegments(ctx context.Context) context.Context {
	return context.WithValue(ctx, smallSegmentsKey{}, true)
}

// HasSmallSegments reports whether ctx comes from WithSmallSegments.
func HasSmallSegments(ctx context.Context) bool { return ctx.Value(smallSegmentsKey{}) != nil }

func (s *system) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := s.Dialer
	if HasSmallSegments(ctx) {
		dialer.Control = func(_, _ string, socket syscall.RawConn) (err error) {
			closed := socket.Control(func(fd uintptr) {
				err = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, SmallSegment)
			})
			return errors.Join(closed, err)
		}
	}
	return dialer.DialContext(ctx, network, address)
}
