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
//   - A queue pair may be smaller than requested, and an orderly close may wait for the peer. See
//     Grant and Silence.
//   - A peer may stop acknowledging what it receives. See HoldCompletions.
//
// Each completion queue must serve one work queue, and send IDs must increase.
func Strict(t testing.TB, p rdma.Provider, l rdma.Limits) *Adapter {
	return &Adapter{Provider: p, t: t, limits: l, inline: l.Inline, elements: l.SendSGE}
}

// Adapter is the rdma.Adapter that Strict returns.
type Adapter struct {
	rdma.Provider
	t       testing.TB
	limits  rdma.Limits
	waiting atomic.Int32
	held    atomic.Bool  // see HoldCompletions
	sending atomic.Int32 // see AwaitsSends

	mu               sync.Mutex // guards all below
	inline, elements int
	silence          chan struct{}
}

// Grant limits the inline bytes and send elements of new queue pairs. Larger requests still succeed.
func (s *Adapter) Grant(inline, elements int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inline, s.elements = inline, elements
}

// Silence makes Close wait until resume is called, unless the queue pair was aborted. So does cxgb4
// while the peer is dead.
func (s *Adapter) Silence() (resume func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	silence := make(chan struct{})
	s.silence = silence
	return sync.OnceFunc(func() { close(silence) })
}

// HoldCompletions keeps all further sends from completing, although their data arrives. So does a
// device that gets no acknowledgements: it may read the memory again until the queue pair is closed.
func (s *Adapter) HoldCompletions() { s.held.Store(true) }

// AwaitsSends reports whether a caller waits for the completion of a send.
func (s *Adapter) AwaitsSends() bool { return s.sending.Load() > 0 }

// Waiting returns how many calls of Close wait for the end of a silence.
func (s *Adapter) Waiting() int { return int(s.waiting.Load()) }

func (s *Adapter) awaitPeer() {
	s.mu.Lock()
	silence := s.silence
	s.mu.Unlock()
	if silence != nil {
		s.waiting.Add(1)
		<-silence
		s.waiting.Add(-1)
	}
}

// Limits implements rdma.Adapter.
func (s *Adapter) Limits() rdma.Limits { return s.limits }

// AllocPD implements rdma.Provider.
func (s *Adapter) AllocPD() (rdma.PD, error) {
	pd, err := s.Provider.AllocPD()
	return strictPD{pd}, err
}

// CreateCQ implements rdma.Provider.
func (s *Adapter) CreateCQ(depth int) (rdma.CQ, error) {
	cq, err := s.Provider.CreateCQ(depth)
	return &strictCQ{CQ: cq}, err
}

// Listen implements rdma.Provider.
func (s *Adapter) Listen(ctx context.Context, address string) (rdma.Listener, error) {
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
	s *Adapter
}

func (l strictListener) Accept(ctx context.Context) (rdma.Request, error) {
	r, err := l.Listener.Accept(ctx)
	return strictRequest{r, l.s}, err
}

type strictRequest struct {
	rdma.Request
	s *Adapter
}

func (r strictRequest) CreateQP(pd rdma.PD, a rdma.QPAttr) (_ rdma.QP, err error) {
	if a.MaxSendSGE > r.s.limits.SendSGE || a.MaxInline > r.s.limits.Inline {
		r.s.t.Errorf("queue pair with %d elements and %d inline bytes exceeds %+v", a.MaxSendSGE, a.MaxInline, r.s.limits)
		return nil, rdma.ErrInvalid
	}
	r.s.mu.Lock()
	a.MaxInline, a.MaxSendSGE = min(a.MaxInline, r.s.inline), min(a.MaxSendSGE, r.s.elements)
	r.s.mu.Unlock()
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
	s    *Adapter
	attr rdma.QPAttr // as granted

	ending  sync.Once
	orderly bool // set by ending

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
			q.s.t.Errorf("%v of %d bytes in %d elements (inline: %v) exceeds %+v or the grant of %d bytes and %d elements",
				w.Op, size, len(w.SGE), inline, l, q.attr.MaxInline, q.attr.MaxSendSGE)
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

func (q *strictQP) Granted() rdma.QPAttr { return q.attr }
func (q *strictQP) Disconnect()          { q.end(true) }
func (q *strictQP) Abort()               { q.end(false) }

func (q *strictQP) end(orderly bool) {
	q.ending.Do(func() { q.orderly = orderly })
	q.QP.Disconnect()
}

func (q *strictQP) Close() error {
	if q.Disconnect(); q.orderly {
		q.s.awaitPeer()
	}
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
	if c.sender != nil {
		c.sender.s.sending.Add(1)
		defer c.sender.s.sending.Add(-1)
	}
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
	if c.sender != nil && c.sender.s.held.Load() {
		return 0
	}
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
