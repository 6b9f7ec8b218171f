// Package rdmatest tests RDMA providers and their users.
package rdmatest

import (
	"context"
	"hash/crc32"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/isergate/isergate/iser/rdma"
)

// SmallLimits are the sizes of Linux's soft-iWARP, the smallest among common devices.
var SmallLimits = rdma.Limits{SendSGE: 6, ReadSGE: 1, Inline: 80, SendInvalidate: true}

// Strict makes the accepting side of a software provider as unforgiving as a device:
//   - Exceeding a limit fails the test.
//   - Completions are late. A work request keeps its queue slot and its memory until its own
//     completion or a later one is polled; changing that memory earlier fails the test.
//   - Nothing is flushed when a connection ends, and completions carry no opcode.
//   - Read-only memory cannot be registered for writing.
//
// Each completion queue must serve one work queue, and send IDs must increase.
func Strict(t testing.TB, p rdma.Provider, l rdma.Limits) rdma.Adapter { return &strict{p, t, l} }

type strict struct {
	rdma.Provider
	t      testing.TB
	limits rdma.Limits
}

func (s *strict) Limits() rdma.Limits { return s.limits }

func (s *strict) AllocPD() (rdma.PD, error) {
	pd, err := s.Provider.AllocPD()
	return strictPD{pd}, err
}

func (s *strict) CreateCQ(depth int) (rdma.CQ, error) {
	cq, err := s.Provider.CreateCQ(depth)
	return &strictCQ{CQ: cq}, err
}

func (s *strict) Listen(ctx context.Context, address string) (rdma.Listener, error) {
	l, err := s.Provider.Listen(ctx, address)
	return strictListener{l, s}, err
}

type strictPD struct{ rdma.PD }

func (d strictPD) Register(buf []byte, access rdma.Access) (rdma.MR, error) {
	if access&rdma.LocalWrite != 0 {
		if err := rewrite(buf[len(buf)-1:]); err != nil {
			return nil, err
		}
	}
	return d.PD.Register(buf, access)
}

// rewrite has the kernel copy b onto itself, which fails with EFAULT if b is read-only.
func rewrite(b []byte) error {
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer r.Close()
	defer w.Close()
	if _, err = w.Write(b); err == nil {
		_, err = r.Read(b)
	}
	return err
}

type strictListener struct {
	rdma.Listener
	s *strict
}

func (l strictListener) Accept(ctx context.Context) (rdma.Request, error) {
	r, err := l.Listener.Accept(ctx)
	return strictRequest{r, l.s}, err
}

type strictRequest struct {
	rdma.Request
	s *strict
}

func (r strictRequest) CreateQP(pd rdma.PD, a rdma.QPAttr) (_ rdma.QP, err error) {
	if a.MaxSendSGE > r.s.limits.SendSGE || a.MaxInline > r.s.limits.Inline {
		r.s.t.Errorf("queue pair with %d elements and %d inline bytes exceeds %+v", a.MaxSendSGE, a.MaxInline, r.s.limits)
		return nil, rdma.ErrInvalid
	}
	q := &strictQP{s: r.s, attr: a}
	send := a.SendCQ.(*strictCQ)
	send.sender = q
	a.SendCQ, a.RecvCQ, a.RecvAnyOrder = send.CQ, a.RecvCQ.(*strictCQ).CQ, false
	if q.QP, err = r.Request.CreateQP(pd.(strictPD).PD, a); err != nil {
		return nil, err
	}
	return q, nil
}

type strictQP struct {
	rdma.QP
	s    *strict
	attr rdma.QPAttr

	mu       sync.Mutex // guards all below
	inFlight []posted
	closed   bool
}

type posted struct {
	id     uint64
	source []rdma.SGE
	sum    uint32
}

func checksum(sges []rdma.SGE) (sum uint32) {
	for _, e := range sges {
		sum = crc32.Update(sum, crc32.IEEETable, e.Buf)
	}
	return sum
}

func (q *strictQP) PostSend(wrs []rdma.SendWR) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return 0, rdma.ErrDisconnected
	}
	for _, w := range wrs {
		size, inline := 0, w.Flags&rdma.Inline != 0
		for _, e := range w.SGE {
			size += len(e.Buf)
		}
		if l := q.s.limits; len(w.SGE) > q.attr.MaxSendSGE || w.Op == rdma.OpRead && len(w.SGE) > l.ReadSGE ||
			inline && size > q.attr.MaxInline || w.Op == rdma.OpSendInvalidate && !l.SendInvalidate {
			q.s.t.Errorf("%v of %d bytes in %d elements (inline: %v) exceeds %+v", w.Op, size, len(w.SGE), inline, l)
		}
		p := posted{id: w.ID}
		if w.Op != rdma.OpRead && !inline {
			p.source, p.sum = slices.Clone(w.SGE), checksum(w.SGE)
		}
		if q.inFlight = append(q.inFlight, p); len(q.inFlight) > q.attr.MaxSend {
			q.s.t.Error("send queue overrun")
		}
	}
	return q.QP.PostSend(wrs)
}

// retireLocked ends the work requests up to id.
func (q *strictQP) retireLocked(id uint64) {
	for ; len(q.inFlight) > 0 && q.inFlight[0].id <= id; q.inFlight = q.inFlight[1:] {
		if p := q.inFlight[0]; checksum(p.source) != p.sum {
			q.s.t.Errorf("the memory of work request %d changed before its completion", p.id)
		}
	}
}

func (q *strictQP) Close() error {
	err := q.QP.Close()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.retireLocked(^uint64(0))
	return err
}

type strictCQ struct {
	rdma.CQ
	sender *strictQP // nil for receives
	polls  atomic.Uint32
}

func (c *strictCQ) Poll(wc []rdma.WC) (int, error) {
	if c.polls.Add(1)%4 != 0 {
		return 0, nil
	}
	n, err := c.CQ.Poll(wc)
	return c.filter(wc[:n]), err
}

func (c *strictCQ) Wait(ctx context.Context, wc []rdma.WC, solicited bool) (int, error) {
	for {
		n, err := c.CQ.Wait(ctx, wc, solicited)
		runtime.Gosched()
		if n = c.filter(wc[:n]); n > 0 || err != nil {
			return n, err
		}
	}
}

func (c *strictCQ) filter(wc []rdma.WC) int {
	wc = slices.DeleteFunc(wc, func(w rdma.WC) bool { return w.Status == rdma.StatusFlushed })
	for i := range wc {
		wc[i].Op = 0
	}
	if q := c.sender; q != nil && len(wc) > 0 {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.retireLocked(wc[len(wc)-1].ID)
	}
	return len(wc)
}
