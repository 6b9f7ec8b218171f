//go:build verbs && cgo

package verbs

// #include <stdlib.h>
// #include "shim.h"
import "C"

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"unsafe"

	"github.com/isergate/isergate/iser/rdma"
)

const (
	backlog       = 128
	resolveMillis = 5000
	maxDepth      = 128 // of RDMA Reads; the field has 8 bits
	maxPrivate    = 255

	// On RoCE and InfiniBand, a lost packet is sent again retries times. So is a message that finds
	// no receive, rnrRetries times; 7 would mean no limit.
	retries    = 7
	rnrRetries = 6
)

// Locate returns the adapter that has a local address.
func Locate(ip netip.Addr) (Device, Link, error) {
	return identify(bind(nil, netip.AddrPortFrom(ip, 0)))
}

// Route returns the adapter through which a host:port is reached.
func Route(ctx context.Context, address string) (Device, Link, error) {
	return identify(resolve(ctx, nil, address))
}

func identify(e *endpoint, err error) (Device, Link, error) {
	if err != nil {
		return nil, Link{}, err
	}
	defer e.Close()
	return e.dev, readLink(sysfs, e.dev.name, e.port), nil
}

func bind(d *device, address netip.AddrPort) (*endpoint, error) {
	e, err := newEndpoint(backlog)
	if err != nil {
		return nil, err
	}
	err = e.call("rdma_bind_addr", func() (C.int, error) {
		rc, err := C.vs_rdma_bind_addr(e.id, toSockaddr(address))
		return rc, err
	})
	if err == nil {
		err = e.attach(d)
	}
	if err != nil {
		e.Close()
		return nil, err
	}
	return e, nil
}

func resolve(ctx context.Context, d *device, address string) (*endpoint, error) {
	e, err := newEndpoint(0)
	if err != nil {
		return nil, err
	}
	to, err := net.ResolveTCPAddr("tcp", address)
	if err == nil && to.IP.IsLoopback() {
		err = ErrNoDevice // the kernel would pick any device
	}
	if err == nil {
		_, err = e.step(ctx, "rdma_resolve_addr", func() (C.int, error) {
			rc, err := C.vs_rdma_resolve_addr(e.id, toSockaddr(to.AddrPort()), resolveMillis)
			return rc, err
		})
	}
	if err == nil {
		err = e.attach(d)
	}
	if err != nil {
		e.Close()
		return nil, fmt.Errorf("no RDMA route to %s: %w", address, err)
	}
	return e, nil
}

// Listen listens on one IP address of the device.
func (d *device) Listen(_ context.Context, address string) (rdma.Listener, error) {
	a, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", rdma.ErrInvalid, err)
	}
	e, err := bind(d, a)
	if err != nil {
		return nil, err
	}
	if err := e.call("rdma_listen", func() (C.int, error) {
		rc, err := C.vs_rdma_listen(e.id, backlog)
		return rc, err
	}); err != nil {
		e.Close()
		return nil, err
	}
	return listener{e}, nil
}

type listener struct{ *endpoint }

func (l listener) Addr() net.Addr { return l.local }

func (l listener) Accept(ctx context.Context) (rdma.Request, error) {
	select {
	case r, ok := <-l.requests:
		if !ok {
			return nil, fmt.Errorf("%w: %w", net.ErrClosed, l.err)
		}
		return r, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

type request struct {
	*endpoint
	peer rdma.ConnParams
}

func (r *request) Peer() rdma.ConnParams { return r.peer }

func (r *request) Accept(ctx context.Context, p rdma.ConnParams) error {
	p.IRD, p.ORD = min(p.IRD, r.peer.ORD), min(p.ORD, r.peer.IRD)
	_, err := r.establish(ctx, p, "rdma_accept", func(param *C.struct_rdma_conn_param) (C.int, error) {
		rc, err := C.vs_rdma_accept(r.id, param)
		return rc, err
	})
	return err
}

// notifyEstablished tells the connection manager that a message has arrived. That completes Accept
// if the peer's confirmation (RTU) is lost or late, which would otherwise take a retry timeout.
func (e *endpoint) notifyEstablished() {
	_ = e.use(func() error {
		C.vs_rdma_notify(e.id, C.IBV_EVENT_COMM_EST) // fails harmlessly if the RTU has arrived by now
		return nil
	})
}

func (r *request) Reject(data []byte) error {
	defer r.Close()
	return r.call("rdma_reject", func() (C.int, error) {
		rc, err := C.vs_rdma_reject(r.id, unsafe.Pointer(unsafe.SliceData(data)), C.uint8_t(min(len(data), maxPrivate)))
		return rc, err
	})
}

func (d *device) Resolve(ctx context.Context, address string) (rdma.Dialer, error) {
	e, err := resolve(ctx, d, address)
	if err != nil {
		return nil, err
	}
	if _, err := e.step(ctx, "rdma_resolve_route", func() (C.int, error) {
		rc, err := C.vs_rdma_resolve_route(e.id, resolveMillis)
		return rc, err
	}); err != nil {
		e.Close()
		return nil, err
	}
	return &dialer{endpoint: e}, nil
}

type dialer struct {
	*endpoint
	used bool
}

func (d *dialer) Connect(ctx context.Context, p rdma.ConnParams) (rdma.ConnParams, error) {
	d.used = true
	peer, err := d.establish(ctx, p, "rdma_connect", func(param *C.struct_rdma_conn_param) (C.int, error) {
		rc, err := C.vs_rdma_connect(d.id, param)
		return rc, err
	})
	// iWARP drivers disagree on whose depths an answer states. They apply the right ones themselves.
	if err == nil && !d.dev.iwarp {
		ird, ord := d.qp.Depth()
		d.qp.agreed.Store(&rdma.ConnParams{IRD: min(ird, peer.ORD), ORD: min(ord, peer.IRD)})
	}
	return peer, err
}

func (d *dialer) Close() error {
	if d.used {
		return nil
	}
	return d.endpoint.Close()
}

// establish connects or accepts with f, and records the depths that were agreed.
func (e *endpoint) establish(ctx context.Context, p rdma.ConnParams, name string, f func(*C.struct_rdma_conn_param) (C.int, error)) (peer rdma.ConnParams, err error) {
	if e.qp == nil || len(p.PrivateData) > maxPrivate {
		e.Close()
		return peer, fmt.Errorf("%w: no queue pair, or too much private data", rdma.ErrInvalid)
	}
	p.IRD, p.ORD = min(p.IRD, int(e.dev.attr.max_qp_rd_atom), maxDepth), min(p.ORD, int(e.dev.attr.max_qp_init_rd_atom), maxDepth)
	param := &C.struct_rdma_conn_param{
		private_data: C.CBytes(p.PrivateData), private_data_len: C.uint8_t(len(p.PrivateData)),
		responder_resources: C.uint8_t(p.IRD), initiator_depth: C.uint8_t(p.ORD), retry_count: retries, rnr_retry_count: rnrRetries,
	}
	defer C.free(param.private_data)
	if peer, err = e.step(ctx, name, func() (C.int, error) { return f(param) }); err != nil {
		e.qp.Abort()
		e.Close()
		return peer, err
	}
	e.qp.agreed.Store(&p)
	return peer, nil
}
