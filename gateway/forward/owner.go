package forward

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/internal/hostshare"
	"github.com/isergate/isergate/iser/scsi"
)

// Owner executes what other nodes forward.
type Owner struct {
	// Logs lets the owner tell other nodes what became of their interrupted writes. It may be nil,
	// and must be set before Serve is called.
	Logs Logs
	// Admit, if set before Serve is called, decides whether a nexus may use a volume. If so, it calls
	// admit and returns true. Otherwise the forwarder tries again, as after a change of owner.
	Admit func(volume uuid.UUID, n scsi.Nexus, admit func()) bool

	// unit returns the logical unit of a volume if this node serves it in that epoch, else nil.
	unit func(volume uuid.UUID, epoch uint64) *scsi.LogicalUnit
	log  *slog.Logger

	mu     sync.Mutex
	newest map[uuid.UUID]*incoming // of each node; guarded by mu
}

// NewOwner returns an Owner of the units that unit finds: those that this node serves in that epoch.
func NewOwner(unit func(volume uuid.UUID, epoch uint64) *scsi.LogicalUnit, log *slog.Logger) *Owner {
	return &Owner{unit: unit, log: log, newest: make(map[uuid.UUID]*incoming)}
}

// Serve executes what a node sends on c, until the connection ends. It returns when all of it has ended too. An older connection with that node ends first.
func (o *Owner) Serve(c net.Conn, peer uuid.UUID) {
	in := &incoming{wire: newWire(c), owner: o, tasks: make(map[uint32]*task), units: make(map[place]*scsi.LogicalUnit), done: make(chan struct{})}
	in.idle = make(chan *task)
	in.ctx, in.cancel = context.WithCancel(context.Background())
	o.mu.Lock()
	before := o.newest[peer]
	o.newest[peer] = in
	o.mu.Unlock()
	go in.beat(in.ctx.Done())
	if before != nil {
		before.end()
		<-before.done
	}
	hello := header{kind: ready}
	if o.Logs != nil {
		hello.count = canQuery
	}
	err := in.send(hello)
	for err == nil {
		err = in.read()
	}
	in.end()
	in.running.Wait()
	for at, u := range in.units {
		u.NexusLost(at.nexus, scsi.SessionClosed)
	}
	o.mu.Lock()
	if o.newest[peer] == in {
		delete(o.newest, peer)
	}
	o.mu.Unlock()
	close(in.done)
	o.log.Debug("forwarding connection closed", "peer", peer, "err", err)
}

// Cut ends the connections that have commands under way, whose end may take long: their forwarders then wait for the next owner too, and not for this one alone. It does not wait. It returns how
// many there were.
func (o *Owner) Cut() (n int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, in := range o.newest {
		in.mu.Lock()
		running := len(in.tasks) > 0 && in.ctx.Err() == nil
		in.mu.Unlock()
		if running {
			n++
			in.end()
		}
	}
	return n
}

// place is a nexus at a unit.
type place struct {
	volume uuid.UUID
	nexus  scsi.Nexus
}

// incoming is a connection from a forwarder.
type incoming struct {
	*wire
	owner   *Owner
	ctx     context.Context // of all commands
	cancel  context.CancelFunc
	running sync.WaitGroup
	idle    chan *task // unbuffered; resting workers receive from it
	resting atomic.Int32
	done    chan struct{} // closed when nothing of it is left

	units map[place]*scsi.LogicalUnit // that know a nexus by this connection; belongs to the reader

	mu    sync.Mutex
	tasks map[uint32]*task // guarded by mu
}

// end ends the connection, then its commands: that they were aborted is no answer to anybody. It does not wait for them.
func (in *incoming) end() {
	in.cut()
	in.cancel()
}

// read takes one frame.
func (in *incoming) read() error {
	h, err := in.next()
	if err != nil || h.kind == ping {
		return err
	}
	switch h.kind {
	case command, query, reset, lost:
		b := make([]byte, h.length)
		if _, err := io.ReadFull(in.r, b); err != nil {
			return err
		}
		if h.kind == command {
			return in.command(h, b)
		}
		if h.kind == query {
			return in.query(h, b)
		}
		f := fields{b: b}
		u := f.unit()
		if f.bad || len(f.b) > 0 {
			return fmt.Errorf("%w: no unit", errGarbage)
		}
		if h.kind == reset {
			return in.reset(h, u)
		}
		if at := (place{u.volume, u.nexus}); in.units[at] != nil {
			in.units[at].NexusLost(u.nexus, scsi.SessionClosed)
			delete(in.units, at)
		}
		return nil
	}
	in.mu.Lock()
	t := in.tasks[h.task] // nil: it has ended meanwhile
	in.mu.Unlock()
	switch {
	case h.kind == data && t != nil:
		return t.land(h)
	case h.kind == data:
		return in.skip(h.length)
	case h.kind == take && t != nil:
		select {
		case t.taken <- struct{}{}:
		default:
			return fmt.Errorf("%w: data-in is taken that was not offered", errGarbage)
		}
	case h.kind == abort && t != nil:
		t.cancel()
	case h.kind != take && h.kind != abort:
		return fmt.Errorf("%w: frame %d from a forwarder", errGarbage, h.kind)
	}
	return nil
}

// begin adds a task. It fails if there are too many, or one with its number.
func (in *incoming) begin(h header, u unit) (*task, error) {
	t := &task{in: in, id: h.task, log: in.owner.Logs.of(u.volume), taken: make(chan struct{}, 1), landed: make(chan struct{}, 1)}
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.tasks[h.task] != nil || len(in.tasks) >= maxTasks {
		return nil, fmt.Errorf("%w: task %d", errGarbage, h.task)
	}
	t.ctx, t.cancel = context.WithCancel(cache.InEpoch(in.ctx, u.epoch))
	in.tasks[h.task] = t
	in.inFlight.Add(1)
	return t, nil
}

// command begins to execute a command. Those of a nexus get their place in the unit's task set in the order in which they come.
func (in *incoming) command(h header, b []byte) error {
	r, out, err := decodeRequest(b)
	if err != nil {
		return err
	}
	u := in.owner.unit(r.volume, r.epoch)
	if u == nil {
		return in.send(header{kind: result, flag: true, task: h.task})
	}
	t, err := in.begin(h, r.unit)
	if err != nil {
		return err
	}
	t.out, t.want, t.early = r.out, r.in, out
	t.unit, t.nexus = u, r.nexus
	if r.out > inline {
		t.ctx = context.WithValue(t.ctx, hostshare.FromHost, (*hostshare.Session)(&t.nexus))
	} else if r.out == 0 && r.in > inline {
		t.ctx = context.WithValue(t.ctx, hostshare.ToHost, (*hostshare.Session)(&t.nexus))
	}
	if at := (place{r.volume, r.nexus}); h.flag || in.units[at] != u {
		u.NexusForwarded(r.nexus, h.flag)
		in.units[at] = u
	}
	t.cmd = scsi.Command{CDB: r.cdb, Attribute: r.attribute, Data: t, Route: scsi.Forwarded, Abort: func(uint64) { t.cancel() }}
	if in.owner.Admit == nil {
		u.Admit(r.nexus, &t.cmd)
	} else if !in.owner.Admit(r.volume, r.nexus, func() { u.Admit(r.nexus, &t.cmd) }) {
		t.refused = true
		in.running.Go(func() { t.end(scsi.Result{}) })
		return nil
	}
	select {
	case in.idle <- t:
	default:
		in.running.Go(func() { in.work(t) })
	}
	return nil
}

// maxIdle is how many workers a connection keeps.
const maxIdle = 128

// work executes t and then later commands, because a new goroutine would first have to grow its stack.
func (in *incoming) work(t *task) {
	for {
		t.end(t.unit.Execute(t.ctx, t.nexus, &t.cmd))
		if in.resting.Add(1) > maxIdle {
			in.resting.Add(-1)
			return
		}
		select {
		case t = <-in.idle:
			in.resting.Add(-1)
		case <-in.ctx.Done():
			return
		}
	}
}

// reset begins a task management function.
func (in *incoming) reset(h header, r unit) error {
	u := in.owner.unit(r.volume, r.epoch)
	if u == nil {
		return in.send(header{kind: result, flag: true, task: h.task})
	}
	t, err := in.begin(h, r)
	if err != nil {
		return err
	}
	in.running.Go(func() {
		f := u.Reset
		if h.flag {
			f = u.ClearTaskSet
		}
		res := scsi.Result{}
		if f(t.ctx, r.nexus) != nil {
			res.Status = scsi.TaskAborted
		}
		t.end(res)
	})
	return nil
}

// task is a command that was forwarded.
type task struct {
	in     *incoming
	id     uint32
	ctx    context.Context
	cancel context.CancelFunc
	cmd    scsi.Command
	unit   *scsi.LogicalUnit
	nexus  scsi.Nexus

	log     Log  // of the volume; may be nil
	refused bool // nothing was done: the forwarder is to ask again

	out   int64   // bytes that the initiator sends
	want  int64   // bytes that it expects
	early []byte  // all of the data-out, if it came with the command
	reply *[]byte // data-in that goes with the result; nil, or from results

	taken  chan struct{} // what was offered may be sent
	landed chan struct{} // what was wanted is there

	mu   sync.Mutex // held while data lands
	into [][]byte   // where the rest of what was wanted is to go; nil: nothing is wanted. Guarded by mu
}

// end sends the result. Nothing of the command has any effect from now on.
func (t *task) end(res scsi.Result) {
	t.cancel()
	t.in.mu.Lock()
	delete(t.in.tasks, t.id)
	t.in.mu.Unlock()
	h := header{kind: result, flag: t.refused, task: t.id, count: uint32(res.Status)}
	if t.log != nil {
		h.offset = uint64(t.log.LastLSN())
	}
	var reply []byte
	if t.reply != nil {
		reply = *t.reply
		defer results.Put(t.reply)
	}
	if t.in.send(h, appendResult(make([]byte, 0, 17), &res), reply) != nil {
		t.in.end()
	}
	t.in.inFlight.Add(-1)
}

// OutLength implements scsi.Data.
func (t *task) OutLength() int64 { return t.out }

// InLength implements scsi.Data.
func (t *task) InLength() int64 { return t.want }

// Receive implements scsi.Data.
func (t *task) Receive(ctx context.Context, into [][]byte, off int64) error {
	n := total(into)
	if n == 0 {
		return nil
	}
	if len(t.early) > 0 {
		for _, b := range into {
			off += int64(copy(b, t.early[off:]))
		}
		return nil
	}
	t.mu.Lock()
	t.into, _ = split(into, n)
	t.mu.Unlock()
	err := t.in.send(header{kind: want, task: t.id, count: uint32(n), offset: uint64(off)})
	if err == nil {
		select {
		case <-t.landed:
			return nil
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	t.mu.Lock() // nobody writes to the memory from here on
	t.into = nil
	t.mu.Unlock()
	return err
}

// land reads data-out from the connection to where it is wanted.
func (t *task) land(h header) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.into == nil { // not any more
		return t.in.skip(h.length)
	}
	for left := int(h.length); left > 0; {
		if len(t.into) == 0 {
			return fmt.Errorf("%w: more data-out than was wanted", errGarbage)
		}
		n := min(left, len(t.into[0]))
		if _, err := io.ReadFull(t.in.r, t.into[0][:n]); err != nil {
			return err
		}
		left -= n
		if t.into[0] = t.into[0][n:]; len(t.into[0]) == 0 {
			t.into = t.into[1:]
		}
	}
	if len(t.into) == 0 {
		t.into = nil
		t.landed <- struct{}{}
	}
	return nil
}

// Send implements scsi.Data.
func (t *task) Send(ctx context.Context, from [][]byte, off int64) error {
	from, _ = split(from, t.want-off)
	if t.want <= inline {
		if t.reply == nil {
			t.reply = results.Get().(*[]byte)
			*t.reply = (*t.reply)[:0]
		}
		for _, b := range from {
			*t.reply = append(*t.reply, b...)
		}
		return nil
	}
	for len(from) > 0 {
		var part [][]byte
		part, from = split(from, chunk)
		if err := t.in.send(header{kind: offer, task: t.id, count: uint32(total(part)), offset: uint64(off)}); err != nil {
			return err
		}
		select {
		case <-t.taken:
		case <-ctx.Done():
			return ctx.Err()
		}
		if err := t.in.send(header{kind: data, task: t.id}, part...); err != nil {
			return err
		}
		off += total(part)
	}
	return nil
}

func total(b [][]byte) (n int64) {
	for i := range b {
		n += int64(len(b[i]))
	}
	return n
}

// split returns the first n bytes of b, and the rest, both without empty slices.
func split(b [][]byte, n int64) (head, tail [][]byte) {
	for _, p := range b {
		k := max(min(n, int64(len(p))), 0)
		n -= k
		if k > 0 {
			head = append(head, p[:k])
		}
		if k < int64(len(p)) {
			tail = append(tail, p[k:])
		}
	}
	return head, tail
}
