//go:build verbs && cgo

package verbs

// #include "shim.h"
import "C"

import (
	"errors"
	"fmt"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/iser/rdma"
)

// domain implements rdma.PD.
type domain struct {
	dev     *device
	pd      *C.struct_ibv_pd
	windows atomic.Int32
	closed  atomic.Bool
}

func (d *device) AllocPD() (rdma.PD, error) {
	if err := d.hold(); err != nil {
		return nil, err
	}
	pd, err := C.vs_ibv_alloc_pd(d.ctx)
	if pd == nil {
		d.objects.Done()
		return nil, fmt.Errorf("ibv_alloc_pd: %w", err)
	}
	return &domain{dev: d, pd: pd}, nil
}

func (p *domain) Close() error {
	if p.closed.Swap(true) {
		return nil
	}
	if p.windows.Load() > 0 || C.vs_ibv_dealloc_pd(p.pd) == C.EBUSY {
		p.closed.Store(false)
		return rdma.ErrBusy
	}
	p.dev.objects.Done()
	return nil
}

func addressOf(b []byte) uint64 { return uint64(uintptr(unsafe.Pointer(unsafe.SliceData(b)))) }

func (p *domain) register(buf []byte, access rdma.Access) (*C.struct_ibv_mr, error) {
	if p.closed.Load() {
		return nil, rdma.ErrClosed
	}
	var flags C.int
	if access&(rdma.LocalWrite|rdma.RemoteWrite) != 0 {
		flags |= C.IBV_ACCESS_LOCAL_WRITE
	}
	if access&rdma.RemoteWrite != 0 {
		flags |= C.IBV_ACCESS_REMOTE_WRITE
	}
	if access&rdma.RemoteRead != 0 {
		flags |= C.IBV_ACCESS_REMOTE_READ
	}
	mr, err := C.vs_ibv_reg_mr(p.pd, unsafe.Pointer(unsafe.SliceData(buf)), C.size_t(len(buf)), flags)
	if mr != nil {
		openMRs.Add(1)
		return mr, nil
	}
	var limit unix.Rlimit
	if (errors.Is(err, unix.ENOMEM) || errors.Is(err, unix.EPERM)) &&
		unix.Getrlimit(unix.RLIMIT_MEMLOCK, &limit) == nil && limit.Cur != unix.RLIM_INFINITY {
		return nil, &MemlockError{Limit: limit.Cur}
	}
	return nil, fmt.Errorf("ibv_reg_mr: %w", err)
}

// deregister accepts nil. It cannot fail while the device exists, as no hardware window is bound.
func deregister(mr *C.struct_ibv_mr) {
	if mr != nil {
		C.vs_ibv_dereg_mr(mr)
		openMRs.Add(-1)
	}
}

// region implements rdma.MR.
type region struct {
	mr     atomic.Pointer[C.struct_ibv_mr]
	key    uint32
	buf    []byte
	access rdma.Access
	bound  atomic.Int32 // windows
}

func (p *domain) Register(buf []byte, access rdma.Access) (rdma.MR, error) {
	if len(buf) == 0 || access&^rdma.LocalWrite != 0 {
		return nil, fmt.Errorf("%w: region of %d bytes with access %#x", rdma.ErrInvalid, len(buf), access)
	}
	mr, err := p.register(buf, access)
	if err != nil {
		return nil, err
	}
	r := &region{key: uint32(mr.lkey), buf: buf, access: access}
	r.mr.Store(mr)
	return r, nil
}

func (r *region) LKey() uint32  { return r.key }
func (r *region) Bytes() []byte { return r.buf }

func (r *region) Deregister() error {
	if r.bound.Load() > 0 {
		return rdma.ErrBusy
	}
	deregister(r.mr.Swap(nil))
	return nil
}

// window implements rdma.Window by registering a region for each binding, which every device can do.
type window struct {
	pd     *domain                   // nil once closed
	qp     atomic.Pointer[queuePair] // nil if free; its send.mu guards mr and parent
	mr     *C.struct_ibv_mr
	parent *region
	key    uint32
	addr   uint64
}

func (p *domain) AllocWindow() (rdma.Window, error) {
	p.windows.Add(1)
	return &window{pd: p}, nil
}

func (w *window) RKey() uint32 { return w.key }
func (w *window) Addr() uint64 { return w.addr }

func (w *window) Close() error {
	if q := w.qp.Load(); q != nil {
		q.send.mu.Lock()
		_ = q.invalidateLocked(w.key) // the end of the connection may have been first
		q.send.mu.Unlock()
	}
	if w.pd != nil {
		w.pd.windows.Add(-1)
		w.pd = nil
	}
	return nil
}

func (q *queuePair) bindLocked(b *rdma.Bind) (err error) {
	if b == nil {
		return fmt.Errorf("%w: nothing to bind", rdma.ErrInvalid)
	}
	w, _ := b.Window.(*window)
	r, _ := b.MR.(*region)
	if w == nil || r == nil || w.pd != q.pd || w.qp.Load() != nil {
		return fmt.Errorf("%w: not a free window and a region of this domain", rdma.ErrInvalid)
	}
	if len(b.Buf) > len(r.buf) || addressOf(b.Buf)-addressOf(r.buf) > uint64(len(r.buf)-len(b.Buf)) ||
		b.Access&rdma.RemoteWrite != 0 && r.access&rdma.LocalWrite == 0 {
		return fmt.Errorf("%w: the window exceeds the range or rights of its region", rdma.ErrInvalid)
	}
	if w.mr, err = q.pd.register(b.Buf, b.Access); err != nil {
		return err
	}
	w.parent, w.key, w.addr = r, uint32(w.mr.rkey), addressOf(b.Buf)
	r.bound.Add(1)
	q.windows[w.key] = w
	w.qp.Store(q)
	return nil
}

func (q *queuePair) invalidateLocked(key uint32) error {
	w := q.windows[key]
	if w == nil {
		return fmt.Errorf("%w: no window has key %#x", rdma.ErrInvalid, key)
	}
	delete(q.windows, key)
	deregister(w.mr)
	w.parent.bound.Add(-1)
	w.qp.Store(nil)
	return nil
}
