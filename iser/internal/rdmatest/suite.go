package rdmatest

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/isergate/isergate/iser/rdma"
)

const depth = 100

// LongRead is the size of a Read that a Send has time to overtake.
const LongRead = 2 << 20

// Suite checks the contract of package rdma with connections from a provider to itself at host.
// longRead is the size of the Read that precedes a Send: LongRead, unless the driver has a limit.
func Suite(t *testing.T, p rdma.Provider, host string, longRead int) {
	for _, test := range []struct {
		name string
		run  func(t *testing.T, client, server *side)
	}{
		{"messages", testMessages}, {"transfers", testTransfers}, {"limits", testLimits}, {"wait", testWait},
		{"several waiters", testSeveralWaiters},
		{"order", order(longRead)}, {"reuse", testReuse}, {"close", testClose}, {"abort", testAbort}, {"short receive", testShortReceive},
		{"write past a window", refused(rdma.RemoteWrite, 1, false)},
		{"write to a read-only window", refused(rdma.RemoteRead, 0, false)},
		{"write to an invalidated window", refused(rdma.RemoteWrite, 0, true)},
	} {
		t.Run(test.name, func(t *testing.T) {
			client, server := connect(t, p, host)
			test.run(t, client, server)
		})
	}
	t.Run("reject", func(t *testing.T) {
		_, request, connected := dial(t, p, host)
		check(t, request.Reject([]byte("no")))
		err := connected()
		if r, ok := errors.AsType[*rdma.RejectedError](err); !ok || !bytes.HasPrefix(r.Peer.PrivateData, []byte("no")) {
			t.Errorf("Connect: %#v", err)
		}
	})
}

func testMessages(t *testing.T, client, server *side) {
	for range 3 { // the queues wrap around
		var wrs []rdma.SendWR
		var want [][]byte
		for i := range depth {
			server.receive(uint64(i), i*4096, 4096)
			wr := rdma.SendWR{ID: uint64(i), Op: rdma.OpSend, SGE: []rdma.SGE{client.sge(i, 10), client.sge(8192, 30*i)}}
			if i%2 == 0 && client.inline > 0 {
				wr.Flags, wr.SGE = rdma.Inline, []rdma.SGE{{Buf: []byte("inline")}, {Buf: []byte{byte(i)}}}
			}
			wrs, want = append(wrs, wr), append(want, slices.Concat(wr.SGE[0].Buf, wr.SGE[1].Buf))
		}
		wrs[depth-1].Flags = rdma.Signaled | rdma.More
		client.post(wrs...)
		if client.inline > 0 {
			clear(wrs[0].SGE[0].Buf)
		}
		client.post()
		for i := range depth {
			wc := server.expect(server.recvs, uint64(i), rdma.OpRecv, rdma.StatusSuccess)
			if !bytes.Equal(server.mem[i*4096:][:wc.Bytes], want[i]) {
				t.Fatalf("message %d differs", i)
			}
		}
		client.expect(client.sends, depth-1, rdma.OpSend, rdma.StatusSuccess)
	}
}

func testTransfers(t *testing.T, client, server *side) {
	for _, n := range []int{2, 512, 12 << 10, 60 << 10, 1 << 20} {
		w := client.expose(n, rdma.RemoteRead|rdma.RemoteWrite)
		sink := []rdma.SGE{server.sge(1<<20, n/2), server.sge(1<<20+n/2, n/2)}
		read := rdma.SendWR{ID: 2, Op: rdma.OpRead, Flags: rdma.Signaled, RKey: w.RKey(), RemoteAddr: w.Addr(), SGE: sink}
		if server.readSGE < 2 {
			_, err := server.PostSend([]rdma.SendWR{read})
			is(t, err, rdma.ErrInvalid)
			read.SGE = []rdma.SGE{server.sge(1<<20, n)}
		}
		server.post(rdma.SendWR{Op: rdma.OpWrite, RKey: w.RKey(), RemoteAddr: w.Addr(), SGE: []rdma.SGE{server.sge(0, n/2), server.sge(n/2, n/2)}}, read)
		wc := server.expect(server.sends, 2, rdma.OpRead, rdma.StatusSuccess)
		check(t, w.Close())
		if wc.Bytes != n || !bytes.Equal(client.mem[:n], server.mem[:n]) || !bytes.Equal(server.mem[1<<20:][:n], server.mem[:n]) {
			t.Errorf("%d bytes were written, and %d read back: they differ", n, wc.Bytes)
		}
	}
}

// A Send that overtakes a Read must not complete it.
func order(n int) func(t *testing.T, client, server *side) {
	return func(t *testing.T, client, server *side) {
		w := client.expose(n, rdma.RemoteRead)
		for range 10 {
			clear(server.mem)
			client.receive(0, 0, 1)
			server.post(rdma.SendWR{Op: rdma.OpRead, RKey: w.RKey(), RemoteAddr: w.Addr(), SGE: []rdma.SGE{server.sge(0, n)}},
				rdma.SendWR{ID: 2, Op: rdma.OpSend, Flags: rdma.Signaled})
			server.expect(server.sends, 2, rdma.OpSend, rdma.StatusSuccess)
			if !bytes.Equal(server.mem[n-64:n], client.mem[n-64:n]) {
				t.Fatal("the Read completed before its data arrived")
			}
		}
	}
}

// The buffer of an unsignaled Write may be reused once a later request has completed.
func testReuse(t *testing.T, client, server *side) {
	for _, n := range []int{4 << 10, 60 << 10, 1 << 20} {
		w, want := client.expose(n, rdma.RemoteWrite), bytes.Clone(server.mem[:n])
		client.receive(0, n, 1)
		server.post(rdma.SendWR{Op: rdma.OpWrite, RKey: w.RKey(), RemoteAddr: w.Addr(), SGE: []rdma.SGE{server.sge(0, n)}},
			rdma.SendWR{ID: 2, Op: rdma.OpSend, Flags: rdma.Signaled})
		server.expect(server.sends, 2, rdma.OpSend, rdma.StatusSuccess)
		clear(server.mem[:n])
		client.expect(client.recvs, 0, rdma.OpRecv, rdma.StatusSuccess)
		check(t, w.Close())
		if !bytes.Equal(client.mem[:n], want) {
			t.Errorf("a Write of %d bytes read its buffer after it completed", n)
		}
	}
}

func testLimits(t *testing.T, client, _ *side) {
	for _, wr := range []rdma.SendWR{
		{Op: rdma.OpRecv},
		{Op: rdma.OpSend, SGE: slices.Repeat([]rdma.SGE{client.sge(0, 1)}, 3)},
		{Op: rdma.OpSend, Flags: rdma.Inline, SGE: []rdma.SGE{client.sge(0, client.inline+1)}},
	} {
		_, err := client.PostSend([]rdma.SendWR{wr})
		is(t, err, rdma.ErrInvalid)
	}
	n, err := client.PostRecv(slices.Repeat([]rdma.RecvWR{{SGE: []rdma.SGE{client.sge(0, 1)}}}, depth+1))
	if is(t, err, rdma.ErrQueueFull); n != depth {
		t.Errorf("%d receives were posted", n)
	}
	_, err = client.pd.Register(client.mem, rdma.RemoteRead)
	is(t, err, rdma.ErrInvalid)
	is(t, client.pd.Close(), rdma.ErrBusy)
	client.expose(1, rdma.RemoteRead)
	is(t, client.mr.Deregister(), rdma.ErrBusy)
}

func testWait(t *testing.T, client, _ *side) {
	ctx, cancel := context.WithTimeout(client.ctx, time.Millisecond)
	defer cancel()
	_, err := client.recvs.Wait(ctx, make([]rdma.WC, 1), false)
	is(t, err, context.DeadlineExceeded)
	go client.recvs.Close()
	_, err = client.recvs.Wait(client.ctx, make([]rdma.WC, 1), false)
	is(t, err, rdma.ErrClosed)
}

// Each of several waiters ends with its own context, and the others still get all completions.
func testSeveralWaiters(t *testing.T, client, server *side) {
	const waiters = 3
	results := make(chan error, waiters)
	wait := func(ctx context.Context) {
		_, err := server.recvs.Wait(ctx, make([]rdma.WC, 1), false)
		results <- err
	}
	for range 20 {
		ctx, cancel := context.WithCancel(server.ctx)
		go wait(ctx)
		for range waiters - 1 {
			go wait(server.ctx)
		}
		runtime.Gosched()
		cancel()
		is(t, <-results, context.Canceled)
		for range waiters - 1 {
			server.receive(1, 0, 1)
			client.post(rdma.SendWR{ID: 2, Op: rdma.OpSend, Flags: rdma.Signaled})
			client.expect(client.sends, 2, rdma.OpSend, rdma.StatusSuccess)
		}
		for range waiters - 1 {
			check(t, <-results)
		}
	}
	for range waiters {
		go wait(server.ctx)
	}
	check(t, server.recvs.Close())
	for range waiters {
		is(t, <-results, rdma.ErrClosed)
	}
}

func testClose(t *testing.T, client, server *side) {
	client.receive(7, 0, 1)
	server.receive(8, 0, 1)
	check(t, client.Close())
	var wc [2]rdma.WC
	if n, err := client.recvs.Poll(wc[:]); n != 1 || wc[0].Op != rdma.OpRecv || wc[0].Status != rdma.StatusFlushed {
		t.Errorf("after Close: %+v, %v", wc[:n], err)
	}
	server.expect(server.recvs, 8, rdma.OpRecv, rdma.StatusFlushed)
	is(t, client.ended(), rdma.ErrDisconnected)
	is(t, server.ended(), rdma.ErrPeerClosed)
	_, err := client.PostSend([]rdma.SendWR{{Op: rdma.OpSend}})
	is(t, err, rdma.ErrDisconnected)
}

func testAbort(t *testing.T, client, server *side) {
	qp, ok := server.QP.(rdma.AdapterQP)
	if !ok {
		t.Skip("not an adapter")
	}
	server.receive(8, 0, 1)
	qp.Abort()
	server.expect(server.recvs, 8, rdma.OpRecv, rdma.StatusFlushed)
	is(t, server.ended(), rdma.ErrDisconnected)
	if client.ended() == nil {
		t.Error("the peer's connection goes on")
	}
}

func testShortReceive(t *testing.T, client, server *side) {
	server.receive(1, 0, 8)
	before := bytes.Clone(server.mem[8:64])
	client.post(rdma.SendWR{Op: rdma.OpSend, SGE: []rdma.SGE{client.sge(0, 64)}})
	if wc := server.next(server.recvs); wc.Status == rdma.StatusSuccess || server.ended() == nil || !bytes.Equal(server.mem[8:64], before) {
		t.Errorf("the message overran its receive: %+v", wc)
	}
}

// refused returns a test of an RDMA Write that must end the connection and change nothing.
func refused(access rdma.Access, offset uint64, invalidate bool) func(*testing.T, *side, *side) {
	return func(t *testing.T, client, server *side) {
		before := bytes.Clone(client.mem[:1024])
		w := client.expose(512, access)
		if invalidate {
			client.post(rdma.SendWR{ID: 3, Op: rdma.OpLocalInvalidate, Flags: rdma.Signaled, RKey: w.RKey()})
			client.expect(client.sends, 3, rdma.OpLocalInvalidate, rdma.StatusSuccess)
		}
		server.post(rdma.SendWR{Op: rdma.OpWrite, Flags: rdma.Signaled, RKey: w.RKey(), RemoteAddr: w.Addr() + offset, SGE: []rdma.SGE{server.sge(0, 512)}})
		server.next(server.sends)
		if server.ended() == nil || !bytes.Equal(client.mem[:1024], before) {
			t.Error("the write was carried out")
		}
	}
}

// Connect connects a provider to itself at host, for the duration of the test.
func Connect(t *testing.T, p rdma.Provider, host string) (client, server rdma.QP) {
	c, s := connect(t, p, host)
	return c.QP, s.QP
}

// SendBeforeAccepted checks that a client's first message arrives if it is sent while the server's
// Accept may still wait. The server adds note to its private data.
func SendBeforeAccepted(t *testing.T, p rdma.Provider, host, note string) {
	client, request, connected := dial(t, p, host)
	server := newSide(t, p, request)
	server.receive(0, 0, 1)
	accepted := make(chan error, 1)
	go func() { accepted <- request.Accept(server.ctx, rdma.ConnParams{PrivateData: []byte("yes" + note)}) }()
	check(t, connected())
	client.post(rdma.SendWR{Op: rdma.OpSend, Flags: rdma.Signaled})
	check(t, <-accepted)
	server.expect(server.recvs, 0, rdma.OpRecv, rdma.StatusSuccess)
}

// side is one end of a connection, with 2 MiB of registered random bytes.
type side struct {
	rdma.QP
	t               *testing.T
	ctx             context.Context
	pd              rdma.PD
	mr              rdma.MR
	mem             []byte
	sends, recvs    rdma.CQ
	inline, readSGE int
}

func check(t *testing.T, err error) {
	t.Helper()
	is(t, err, nil)
}

func is(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got error %v, want %v", err, want)
	}
}

func connect(t *testing.T, p rdma.Provider, host string) (client, server *side) {
	client, request, connected := dial(t, p, host)
	server = newSide(t, p, request)
	server.receive(0, 0, 1)
	check(t, request.Accept(server.ctx, rdma.ConnParams{PrivateData: []byte("yes"), IRD: 1, ORD: 16}))
	check(t, connected())
	if _, ord := server.Depth(); ord != 4 {
		t.Errorf("ORD is %d, but the peer serves 4 Reads", ord)
	}
	client.post(rdma.SendWR{Op: rdma.OpSend, Flags: rdma.Signaled}) // on iWARP the client talks first
	client.expect(client.sends, 0, rdma.OpSend, rdma.StatusSuccess)
	server.expect(server.recvs, 0, rdma.OpRecv, rdma.StatusSuccess)
	return client, server
}

// dial starts a connection. connected waits for the outcome once the request is answered.
func dial(t *testing.T, p rdma.Provider, host string) (client *side, request rdma.Request, connected func() error) {
	l, err := p.Listen(t.Context(), net.JoinHostPort(host, "0"))
	check(t, err)
	t.Cleanup(func() {
		check(t, l.Close())
		_, err := l.Accept(context.Background())
		is(t, err, net.ErrClosed)
	})
	d, err := p.Resolve(t.Context(), l.Addr().String())
	check(t, err)
	client = newSide(t, p, d)
	result := make(chan error, 1)
	go func() {
		peer, err := d.Connect(client.ctx, rdma.ConnParams{PrivateData: []byte("hello"), IRD: 4, ORD: 1})
		if err == nil && !bytes.HasPrefix(peer.PrivateData, []byte("yes")) {
			err = errors.New("the answer lacks its private data")
		}
		result <- err
	}()
	request, err = l.Accept(client.ctx)
	check(t, err)
	if peer := request.Peer(); !bytes.HasPrefix(peer.PrivateData, []byte("hello")) || peer.IRD != 4 || peer.ORD != 1 || request.LocalAddr().String() != l.Addr().String() {
		t.Errorf("request to %v with %+v", request.LocalAddr(), peer)
	}
	return client, request, func() error { return <-result }
}

func newSide(t *testing.T, p rdma.Provider, e rdma.Endpoint) *side {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	t.Cleanup(cancel)
	s := &side{t: t, ctx: ctx, inline: 64, readSGE: 2}
	if a, ok := p.(rdma.Adapter); ok {
		s.inline, s.readSGE = a.Limits().Inline, a.Limits().ReadSGE
	}
	var err error
	s.mem, err = syscall.Mmap(-1, 0, 2<<20, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	check(t, err)
	var seed [32]byte
	if _, server := e.(rdma.Request); server {
		seed[0] = 1
	}
	rand.NewChaCha8(seed).Read(s.mem)
	s.pd, err = p.AllocPD()
	check(t, err)
	s.mr, err = s.pd.Register(s.mem, rdma.LocalWrite)
	check(t, err)
	s.sends, err = p.CreateCQ(depth)
	check(t, err)
	s.recvs, err = p.CreateCQ(depth)
	check(t, err)
	s.QP, err = e.CreateQP(s.pd, rdma.QPAttr{SendCQ: s.sends, RecvCQ: s.recvs, MaxSend: depth, MaxRecv: depth, MaxSendSGE: 2, MaxInline: s.inline})
	check(t, err)
	if qp, ok := s.QP.(rdma.AdapterQP); ok {
		s.inline = qp.Granted().MaxInline
	}
	t.Cleanup(func() {
		check(t, errors.Join(s.Close(), s.sends.Close(), s.recvs.Close(), s.mr.Deregister(), s.pd.Close(), syscall.Munmap(s.mem)))
	})
	return s
}

func (s *side) sge(offset, n int) rdma.SGE {
	return rdma.SGE{Buf: s.mem[offset:][:n], LKey: s.mr.LKey()}
}

func (s *side) receive(id uint64, offset, n int) {
	s.t.Helper()
	_, err := s.PostRecv([]rdma.RecvWR{{ID: id, SGE: []rdma.SGE{s.sge(offset, n)}}})
	check(s.t, err)
}

func (s *side) post(wrs ...rdma.SendWR) {
	s.t.Helper()
	_, err := s.PostSend(wrs)
	check(s.t, err)
}

func (s *side) next(cq rdma.CQ) rdma.WC {
	s.t.Helper()
	var wc [1]rdma.WC
	_, err := cq.Wait(s.ctx, wc[:], false)
	check(s.t, err)
	return wc[0]
}

func (s *side) expect(cq rdma.CQ, id uint64, op rdma.Opcode, status rdma.Status) rdma.WC {
	s.t.Helper()
	wc := s.next(cq)
	if wc.ID != id || wc.Op != op || wc.Status != status || wc.QPNum != s.Num() {
		s.t.Fatalf("got %+v (%v), want %v %d: %v", wc, s.Err(), op, id, status)
	}
	return wc
}

// expose binds a window to the first n bytes.
func (s *side) expose(n int, access rdma.Access) rdma.Window {
	w, err := s.pd.AllocWindow()
	check(s.t, err)
	s.t.Cleanup(func() { w.Close() })
	s.post(rdma.SendWR{ID: 1, Op: rdma.OpBind, Flags: rdma.Signaled, Bind: &rdma.Bind{Window: w, MR: s.mr, Buf: s.mem[:n], Access: access}})
	s.expect(s.sends, 1, rdma.OpBind, rdma.StatusSuccess)
	return w
}

// ended waits for the end of the connection, and returns the reason; nil if it does not end.
func (s *side) ended() error {
	select {
	case <-s.Done():
	case <-s.ctx.Done():
	}
	return s.Err()
}
