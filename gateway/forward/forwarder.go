// Package forward has the commands of initiators executed by the node of a cluster that serves the volume, whichever node they are connected to. DESIGN.md has the invariants.
package forward

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/arena"
	"github.com/isergate/isergate/internal/hostshare"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/objectstore/backoff"
)

// Place is where a volume is served.
type Place struct {
	Node  uuid.UUID
	Epoch uint64
}

// Volume knows where a volume is served.
type Volume interface {
	ID() uuid.UUID
	// Place returns that, as far as this node knows. scsi.ErrHere: this node does. After any other error commands wait, and end with it if it stays; scsi.ErrTransition, that nobody serves the
	// volume at the moment, becomes scsi.ErrBusy.
	Place() (Place, error)
	// Passed returns when the volume is in a newer epoch, or ctx has ended.
	Passed(ctx context.Context, epoch uint64)
}

// Options of a Forwarder.
type Options struct {
	// Dial connects to a node, which shows that it is the one.
	Dial func(ctx context.Context, node uuid.UUID) (net.Conn, error)
	// Patience is for how long a command waits for an owner.
	Patience time.Duration
	Logger   *slog.Logger
	// Logs tells what became of an interrupted write when this node is the next owner. It may be nil.
	Logs Logs
}

const (
	firstPause = time.Millisecond
	lastPause  = 100 * time.Millisecond
	// fetchBytes is how much data-out is requested from an initiator at a time.
	fetchBytes = 1 << 20
)

var (
	// errRefused: the owner is not reached, or does not serve the volume in that epoch. Nothing was done.
	errRefused = errors.New("forward: the volume is not served there")
	// errUnreached: the same, because there is no connection.
	errUnreached = fmt.Errorf("%w: no connection", errRefused)
	// errLost: the connection has ended with the command under way.
	errLost = errors.New("forward: the connection to the volume's owner was lost")
)

// Forwarder brings commands to the owners of their volumes. Its methods may be called concurrently.
type Forwarder struct {
	opt    Options
	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	done   sync.WaitGroup
	memory *arena.Arena
	hosts  *hostshare.Pool // bounds each host's part of memory

	mu    sync.Mutex
	peers map[uuid.UUID]*peer // guarded by mu

	positions map[uuid.UUID]position // the newest that owners have reported, by volume; guarded by mu
}

// BufferBytes is a Forwarder's memory for data on its way between initiators and owners.
const BufferBytes = 32 << 20

// New returns a Forwarder. It connects to a node when there is a command for it.
func New(o Options) *Forwarder {
	memory, err := arena.New(BufferBytes)
	if err != nil {
		panic(err) // the process is out of memory
	}
	f := &Forwarder{opt: o, memory: memory, hosts: hostshare.NewPool(BufferBytes / 2), peers: make(map[uuid.UUID]*peer)}
	f.positions = make(map[uuid.UUID]position)
	f.ctx, f.cancel = context.WithCancel(context.Background())
	return f
}

// Region returns the memory of the buffers, so that an RDMA device can register it. It ends with Close.
func (f *Forwarder) Region() []byte { return f.memory.Region() }

// Close ends all connections. Commands that are under way then do not end before their contexts do: the sessions that they belong to are to be closed before.
func (f *Forwarder) Close() {
	f.cancel()
	f.done.Wait()
	_ = f.memory.Close() // it is unmapped when the last buffer is freed
}

// Execute is scsi.Elsewhere.Forward for a volume.
func (f *Forwarder) Execute(ctx context.Context, v Volume, n scsi.Nexus, told func() bool, cmd *scsi.Command) (scsi.Result, error) {
	if _, err := v.Place(); errors.Is(err, scsi.ErrHere) {
		return scsi.Result{}, err
	}
	r := request{unit: unit{nexus: n, volume: v.ID()}, out: cmd.Data.OutLength(), in: cmd.Data.InLength(), attribute: cmd.Attribute, cdb: cmd.CDB}
	var early []byte
	if r.out > 0 && r.out <= inline {
		early = make([]byte, r.out)
		if err := cmd.Data.Receive(ctx, [][]byte{early}, 0); err != nil {
			return scsi.Result{}, err
		}
	}
	c := call{f: f, nexus: n, data: cmd.Data, head: header{kind: command}, repeatable: probesDisk(cmd.CDB)}
	c.sum.Reset()
	c.sending(early)
	res, err := f.perform(ctx, v, &c, func(epoch uint64) []byte {
		r.epoch, c.after = epoch, f.reached(r.volume, position{epoch: epoch})
		c.head.flag = told() || c.head.flag
		return append(r.append(make([]byte, 0, r.size()+len(early))), early...)
	})
	if errors.Is(err, scsi.ErrHere) && early != nil { // which the initiator has sent, and does not send again
		err = scsi.ErrBusy
	}
	if errors.Is(err, errLost) {
		return f.answerLost(ctx, v, &c, &r, early)
	}
	return res, err
}

// probesDisk reports whether a command is TEST UNIT READY, MODE SENSE or READ CAPACITY. They change
// no data. If one of them hung, the host would end its session in the middle of a scan.
func probesDisk(cdb []byte) bool {
	if len(cdb) == 0 {
		return false
	}
	switch cdb[0] {
	case 0x00, 0x1A, 0x5A, 0x25:
		return true
	case 0x9E:
		return len(cdb) > 1 && cdb[1]&0x1F == 0x10
	}
	return false
}

// Reset is scsi.Elsewhere.Reset for a volume, or with clear only ClearTaskSet.
func (f *Forwarder) Reset(ctx context.Context, v Volume, issuer scsi.Nexus, clearOnly bool) error {
	u := unit{nexus: issuer, volume: v.ID()}
	c := call{f: f, head: header{kind: reset, flag: clearOnly}}
	res, err := f.perform(ctx, v, &c, func(epoch uint64) []byte {
		u.epoch = epoch
		return u.append(nil)
	})
	if err == nil && res.Status != scsi.Good {
		err = errors.New("forward: the volume's owner has not completed all commands")
	}
	return err
}

// NexusLost is scsi.Elsewhere.NexusLost for a volume.
func (f *Forwarder) NexusLost(volume uuid.UUID, n scsi.Nexus) {
	u := unit{volume: volume, nexus: n}
	f.mu.Lock()
	peers := slices.Collect(maps.Values(f.peers))
	f.mu.Unlock()
	for _, p := range peers {
		if out := p.conn.Load(); out != nil {
			_ = out.send(header{kind: lost}, u.append(nil)) // if the connection has ended, so has the nexus
		}
	}
}

// perform has c executed where v is served, once. It waits for an owner as long as nothing was done.
func (f *Forwarder) perform(ctx context.Context, v Volume, c *call, payload func(epoch uint64) []byte) (scsi.Result, error) {
	deadline := time.Now().Add(f.opt.Patience)
	for retry := backoff.New(firstPause, lastPause); ; {
		at, err := v.Place()
		if err == nil {
			var res scsi.Result
			out := f.peer(at.Node).conn.Load()
			if out == nil {
				err = errUnreached
			} else if c.head.kind == query && !out.canQuery {
				return scsi.Result{}, errors.ErrUnsupported
			} else if err = ctx.Err(); err != nil { // asked last: this process may have stood still since the command came
				return scsi.Result{}, err
			} else if res, err = out.do(ctx, c, payload(at.Epoch)); errors.Is(err, errLost) && c.repeatable {
				err = errUnreached
			} else if errors.Is(err, errLost) {
				f.settle(ctx, v, out, at.Epoch)
			} else if err == nil {
				f.reached(v.ID(), position{at.Epoch, c.last})
			}
			if !errors.Is(err, errRefused) {
				return res, err
			}
		} else if errors.Is(err, scsi.ErrHere) {
			return scsi.Result{}, err
		}
		if time.Now().After(deadline) {
			switch {
			case errors.Is(err, errUnreached): // the owner lives: other nodes may reach it
				err = fmt.Errorf("%w: %w", scsi.ErrNotReady, err)
			case errors.Is(err, errRefused), errors.Is(err, scsi.ErrTransition):
				err = fmt.Errorf("%w: %w", scsi.ErrBusy, err)
			}
			return scsi.Result{}, err
		}
		if retry.Wait(ctx) != nil {
			return scsi.Result{}, ctx.Err()
		}
	}
}

// settle waits until what was under way on a connection has no effect any more.
func (f *Forwarder) settle(ctx context.Context, v Volume, out *outgoing, epoch uint64) {
	passed, cancel := context.WithCancel(f.ctx)
	defer cancel()
	go func() {
		select {
		case <-out.settled:
		case <-passed.Done():
		}
		cancel()
	}()
	v.Passed(passed, epoch)
	select {
	case <-out.settled:
		return
	default:
	}
	if f.ctx.Err() != nil { // it is not known, and nobody is to be told anything
		<-ctx.Done()
	}
}

// peer is another node, to which a connection is kept from the first command on.
type peer struct {
	node uuid.UUID
	conn atomic.Pointer[outgoing] // nil while there is none
}

func (f *Forwarder) peer(node uuid.UUID) *peer {
	f.mu.Lock()
	defer f.mu.Unlock()
	p := f.peers[node]
	if p == nil {
		p = &peer{node: node}
		f.peers[node] = p
		if f.ctx.Err() == nil {
			f.done.Go(func() { f.keep(p) })
		}
	}
	return p
}

// keep keeps a connection to a node.
func (f *Forwarder) keep(p *peer) {
	var before []*outgoing // that have ended, with commands of which it is not known whether they have
	for retry := backoff.New(firstPause, 10*lastPause); f.ctx.Err() == nil; {
		c, err := f.opt.Dial(f.ctx, p.node)
		if err == nil {
			out := &outgoing{wire: newWire(c), calls: make(map[uint32]*call), over: make(chan struct{}), settled: make(chan struct{})}
			stop := context.AfterFunc(f.ctx, out.cut)
			beat := make(chan struct{})
			f.done.Go(func() { out.beat(beat) })
			if err = out.awaitReady(); err == nil {
				for _, o := range before {
					close(o.settled)
				}
				before = []*outgoing{out}
				retry.Reset()
				p.conn.Store(out)
				for err == nil {
					err = out.read()
				}
				p.conn.Store(nil)
			}
			out.end()
			close(beat)
			stop()
		}
		if f.ctx.Err() == nil {
			f.opt.Logger.Debug("no connection for forwarded commands", "peer", p.node, "err", err)
		}
		_ = retry.Wait(f.ctx) // the loop checks f.ctx
	}
}

// outgoing is a connection to an owner.
type outgoing struct {
	*wire
	over    chan struct{} // closed when nothing is read any more
	settled chan struct{} // closed when the owner has said that all of it has ended

	canQuery bool // set before the connection is used

	mu      sync.Mutex // guards what follows
	calls   map[uint32]*call
	last    uint32
	ended   bool
	wasFull bool // maxTasks was reached, and that was logged
}

func (out *outgoing) awaitReady() error {
	for {
		h, err := out.next()
		if err != nil || h.kind == ready {
			out.canQuery = h.count&canQuery != 0
			return err
		}
		if h.kind != ping {
			return fmt.Errorf("%w: frame %d before the owner is ready", errGarbage, h.kind)
		}
	}
}

// end ends the connection. It is called by who reads it.
func (out *outgoing) end() {
	out.cut()
	out.mu.Lock()
	out.ended = true
	out.mu.Unlock()
	close(out.over)
}

// call is a command under way. It is used again if the owner refuses it.
type call struct {
	f      *Forwarder
	nexus  scsi.Nexus
	data   scsi.Data // of the initiator; nil: none
	head   header
	events chan event

	repeatable bool // it may be sent again after a lost connection

	after cache.LSN   // the owner's last LSN as known when the command was sent
	last  cache.LSN   // the owner's last LSN as reported with the result
	sent  int64       // bytes of data-out
	sum   xxh3.Hasher // of them

	mu   sync.Mutex
	into [][]byte // where data-in that was taken is to go; guarded by mu
}

// sending accounts for the next bytes of data-out.
func (c *call) sending(b []byte) {
	c.sent += int64(len(b))
	_, _ = c.sum.Write(b) // never fails
}

// event is what an owner says about a command: want, offer, data or result.
type event struct {
	header
	payload []byte   // of a result
	memory  *[]byte  // of payload, from results
	data    [][]byte // of data, in the mover's buffer
}

// begin gives a call a number.
func (out *outgoing) begin(c *call) bool {
	out.mu.Lock()
	defer out.mu.Unlock()
	if len(out.calls) >= maxTasks && !out.wasFull {
		out.wasFull = true
		c.f.opt.Logger.Warn("too many forwarded commands: further ones wait; prefer paths to the owner", "limit", maxTasks)
	}
	if out.ended || len(out.calls) >= maxTasks {
		return false
	}
	for out.last++; out.calls[out.last] != nil; out.last++ {
	}
	c.head.task, c.events = out.last, make(chan event, 4)
	out.calls[out.last] = c
	return true
}

// read takes one frame.
func (out *outgoing) read() error {
	h, err := out.next()
	if err != nil || h.kind == ping {
		return err
	}
	out.mu.Lock()
	c := out.calls[h.task]
	if h.kind == result {
		delete(out.calls, h.task)
	}
	out.mu.Unlock()
	if c == nil {
		return fmt.Errorf("%w: frame %d about no command", errGarbage, h.kind)
	}
	e := event{header: h}
	switch h.kind {
	case want, offer:
	case result:
		e.memory = results.Get().(*[]byte)
		*e.memory = slices.Grow((*e.memory)[:0], int(h.length))
		e.payload = (*e.memory)[:h.length]
		_, err = io.ReadFull(out.r, e.payload)
	case data:
		c.mu.Lock()
		into := c.into
		c.into = nil
		c.mu.Unlock()
		if int64(h.length) != total(into) {
			return fmt.Errorf("%w: data-in that was not taken", errGarbage)
		}
		e.data = into
		for i := 0; i < len(into) && err == nil; i++ {
			_, err = io.ReadFull(out.r, into[i])
		}
	default:
		return fmt.Errorf("%w: frame %d from an owner", errGarbage, h.kind)
	}
	if err != nil {
		return err
	}
	select {
	case c.events <- e:
		return nil
	default:
		return fmt.Errorf("%w: too much about one command", errGarbage)
	}
}

// do has a command executed, and returns when the owner has said that it is over, or with errLost.
func (out *outgoing) do(ctx context.Context, c *call, payload []byte) (scsi.Result, error) {
	if !out.begin(c) {
		return scsi.Result{}, errRefused
	}
	out.inFlight.Add(1)
	defer out.inFlight.Add(-1)
	_ = out.send(c.head, payload) // a failure closes out.over
	m := mover{out: out, call: c}
	defer m.release()
	over, aborted := out.over, ctx.Done()
	for {
		var e event
		select {
		case e = <-c.events:
		case <-aborted:
			aborted = nil
			m.abort()
			continue
		case <-over:
			select {
			case e = <-c.events: // it came just before
			default:
				return scsi.Result{}, errLost
			}
		}
		if e.kind == result {
			return m.finish(ctx, e)
		}
		m.move(ctx, e)
	}
}

// mover moves the data of one command between initiator and owner.
type mover struct {
	out    *outgoing
	call   *call
	buffer [][]byte        // of Forwarder.memory, or nil
	share  hostshare.Claim // taken with buffer
	in     int64           // where the next data-in goes
	failed error           // of the initiator's side
}

func (m *mover) tell(h header, payload ...[]byte) {
	h.task = m.call.head.task
	_ = m.out.send(h, payload...) // a failure closes out.over
}

func (m *mover) abort() { m.tell(header{kind: abort}) }

// take takes a buffer of n bytes. It fails if ctx ends or the Forwarder is closed.
func (m *mover) take(ctx context.Context, n int64) (err error) {
	f := m.call.f
	m.share = f.hosts.Claim((*hostshare.Session)(&m.call.nexus), n)
	if err := m.share.Take(ctx); err != nil {
		return err
	}
	if m.buffer, err = f.memory.Alloc(ctx, n); err != nil {
		m.share.Release()
	}
	return err
}

func (m *mover) release() {
	if m.buffer != nil {
		m.call.f.memory.Free(m.buffer)
		m.buffer = nil
		m.share.Release()
	}
}

func (m *mover) move(ctx context.Context, e event) {
	if m.failed != nil || m.call.data == nil {
		return
	}
	switch e.kind {
	case want:
		for off, end := int64(e.offset), int64(e.offset)+int64(e.count); off < end && m.failed == nil; off += fetchBytes {
			m.failed = m.fetch(ctx, off, min(end-off, fetchBytes))
		}
	case offer:
		m.failed = m.accept(ctx, e)
	case data:
		m.failed = m.call.data.Send(ctx, e.data, m.in)
		m.release()
	}
	if m.failed != nil {
		m.abort()
	}
}

// fetch moves n bytes of data-out from the initiator to the owner.
func (m *mover) fetch(ctx context.Context, off, n int64) error {
	if m.buffer != nil {
		return fmt.Errorf("%w: data-out is wanted while data-in is due", errGarbage)
	}
	if err := m.take(ctx, n); err != nil {
		return err
	}
	defer m.release()
	if err := m.call.data.Receive(ctx, m.buffer, off); err != nil {
		return err
	}
	for _, piece := range m.buffer {
		m.call.sending(piece)
		for frame := range slices.Chunk(piece, chunk) {
			m.tell(header{kind: data}, frame)
		}
	}
	return nil
}

// accept makes room for the data-in that the owner offers, and asks for it.
func (m *mover) accept(ctx context.Context, e event) error {
	if e.count > chunk || m.buffer != nil {
		return fmt.Errorf("%w: an offer of %d bytes", errGarbage, e.count)
	}
	if err := m.take(ctx, int64(e.count)); err != nil {
		return err
	}
	m.in = int64(e.offset)
	m.call.mu.Lock()
	m.call.into = m.buffer
	m.call.mu.Unlock()
	m.tell(header{kind: take})
	return nil
}

// finish ends the command with the owner's result.
func (m *mover) finish(ctx context.Context, e event) (scsi.Result, error) {
	if e.memory != nil {
		defer results.Put(e.memory)
	}
	if e.flag {
		return scsi.Result{}, errRefused
	}
	m.call.last = cache.LSN(e.offset)
	res, in, err := decodeResult(e.header, e.payload)
	if err == nil {
		err = m.failed
	}
	if err == nil && len(in) > 0 && m.call.data != nil {
		err = m.call.data.Send(ctx, [][]byte{in}, 0)
	}
	return res, err
}
