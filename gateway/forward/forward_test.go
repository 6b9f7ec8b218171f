package forward

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/internal/hostshare"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/iser/scsi/scsitest"
)

const blockSize = 4096

// farm is some nodes that reach each other over pipes, which hold nothing: who writes waits until the other one reads.
//
// Most tests run in synctest's time, which stands still while anybody is at work: a slow machine is not taken for a node that does not answer.
type farm struct {
	t     *testing.T
	nodes []*node

	mu    sync.Mutex
	conns []net.Conn // guarded by mu
}

type node struct {
	id        uuid.UUID
	group     uint16
	owner     *Owner
	forwarder *Forwarder
	volumes   []*volume
}

// disk is a volume, which all nodes can reach.
type disk struct {
	id     uuid.UUID
	medium *scsitest.Medium

	mu    sync.Mutex
	node  *node         // that serves it; guarded by mu
	epoch uint64        // guarded by mu
	moved chan struct{} // closed at the end of the epoch; guarded by mu
}

// volume is a disk as one node sees it.
type volume struct {
	*disk
	at   *node
	unit *scsi.LogicalUnit
	lost bool // the node does not know where the disk is served
}

func newFarm(t *testing.T, nodes int) *farm {
	f := &farm{t: t}
	for i := range nodes {
		n := &node{id: uuid.New(), group: uint16(i + 1)}
		n.owner = NewOwner(n.unit, slog.New(slog.DiscardHandler))
		n.forwarder = New(Options{Patience: time.Minute, Logger: slog.New(slog.DiscardHandler), Dial: func(_ context.Context, to uuid.UUID) (net.Conn, error) {
			f.mu.Lock()
			nodes := f.nodes // a test may remove one
			f.mu.Unlock()
			for _, other := range nodes {
				if other.id == to {
					here, there := net.Pipe()
					f.mu.Lock()
					f.conns = append(f.conns, here)
					f.mu.Unlock()
					go other.owner.Serve(there, n.id)
					return here, nil
				}
			}
			return nil, errors.New("no such node")
		}})
		t.Cleanup(n.forwarder.Close)
		f.nodes = append(f.nodes, n)
	}
	return f
}

// cut ends all connections.
func (f *farm) cut() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range f.conns {
		c.Close()
	}
	f.conns = nil
}

func (f *farm) connected() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.conns) > 0
}

// newDisk makes a volume that a node serves. What it returns is how each node sees it.
func (f *farm) newDisk(at int, blocks uint64) []*volume {
	d := &disk{id: uuid.New(), medium: scsitest.NewMedium(blocks, blockSize), node: f.nodes[at], epoch: 1, moved: make(chan struct{})}
	f.t.Cleanup(func() {
		if n := d.medium.Spoiled(); n > 0 {
			f.t.Errorf("%d landings were written to after their end", n)
		}
	})
	var all []*volume
	for _, n := range f.nodes {
		v := &volume{disk: d, at: n}
		var err error
		v.unit, err = scsi.NewLogicalUnit(scsi.Options{Medium: d.medium, Identity: scsi.Identity{UUID: d.id}, Elsewhere: v, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			f.t.Fatal(err)
		}
		n.volumes = append(n.volumes, v)
		all = append(all, v)
	}
	return all
}

func (n *node) unit(id uuid.UUID, epoch uint64) *scsi.LogicalUnit {
	for _, v := range n.volumes {
		v.mu.Lock()
		here := v.id == id && v.node == n && v.epoch == epoch
		v.mu.Unlock()
		if here {
			return v.unit
		}
	}
	return nil
}

// move has another node serve the disk, or none.
func (d *disk) move(to *node) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.node = to
	d.epoch++
	close(d.moved)
	d.moved = make(chan struct{})
}

func (v *volume) ID() uuid.UUID { return v.id }

func (v *volume) Place() (Place, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	switch {
	case v.lost:
		return Place{}, scsi.ErrNotReady
	case v.node == v.at:
		return Place{}, scsi.ErrHere
	case v.node == nil:
		return Place{}, scsi.ErrTransition
	}
	return Place{v.node.id, v.epoch}, nil
}

func (v *volume) Passed(ctx context.Context, epoch uint64) {
	for {
		v.mu.Lock()
		now, moved := v.epoch, v.moved
		v.mu.Unlock()
		if now > epoch {
			return
		}
		select {
		case <-moved:
		case <-ctx.Done():
			return
		}
	}
}

func (v *volume) Away() bool {
	_, err := v.Place()
	return !errors.Is(err, scsi.ErrHere)
}

func (v *volume) Forward(ctx context.Context, n scsi.Nexus, told func() bool, cmd *scsi.Command) (scsi.Result, error) {
	return v.at.forwarder.Execute(ctx, v, n, told, cmd)
}

func (v *volume) Reset(ctx context.Context, n scsi.Nexus) error {
	return v.at.forwarder.Reset(ctx, v, n, false)
}

func (v *volume) ClearTaskSet(ctx context.Context, n scsi.Nexus) error {
	return v.at.forwarder.Reset(ctx, v, n, true)
}

func (v *volume) NexusLost(n scsi.Nexus) { v.at.forwarder.NexusLost(v.id, n) }

// path is an initiator's path to a volume by one node.
type path struct {
	*volume
	nexus scsi.Nexus
}

func (v *volume) path(name string) *path {
	p := &path{v, scsi.Nexus{InitiatorName: "iqn.2026-11.io.isergate:" + name, TargetName: "iqn.2026-11.io.isergate:target", PortalGroup: v.at.group}}
	v.unit.NexusEstablished(p.nexus)
	return p
}

// status is how a command ended.
type status struct {
	scsi.Status
	sense string // key/code/qualifier
}

func (s status) String() string { return fmt.Sprintf("%02X %s", uint8(s.Status), s.sense) }

var (
	good    = status{}
	unknown = status{scsi.CheckCondition, "0B/00/00"}
)

// once runs a command.
func (p *path) once(ctx context.Context, data scsi.Data, cdb ...byte) status {
	res := p.unit.Execute(ctx, p.nexus, &scsi.Command{CDB: cdb, Data: data, Abort: func(uint64) {}})
	s := status{Status: res.Status}
	if len(res.Sense) > 13 {
		s.sense = fmt.Sprintf("%02X/%02X/%02X", res.Sense[2]&0xF, res.Sense[12], res.Sense[13])
	}
	return s
}

// do runs a command past unit attentions.
func (p *path) do(ctx context.Context, data *scsitest.Data, cdb ...byte) status {
	for {
		data.Reset()
		if s := p.once(ctx, data, cdb...); len(s.sense) == 0 || s.sense[:2] != "06" {
			return s
		}
	}
}

func cdb16(op byte, lba uint64, blocks int) []byte {
	b := make([]byte, 16)
	b[0] = op
	binary.BigEndian.PutUint64(b[2:], lba)
	binary.BigEndian.PutUint32(b[10:], uint32(blocks))
	return b
}

func (p *path) write(ctx context.Context, lba uint64, b []byte) status {
	return p.do(ctx, scsitest.NewData(b, 0), cdb16(0x8A, lba, len(b)/blockSize)...)
}

func (p *path) read(ctx context.Context, lba uint64, n int) ([]byte, status) {
	d := scsitest.NewData(nil, n)
	s := p.do(ctx, d, cdb16(0x88, lba, n/blockSize)...)
	return d.In, s
}

// Commands of all kinds and sizes do on another node what they do on the owner.
func TestForward(t *testing.T) { synctest.Test(t, testForward) }

func testForward(t *testing.T) {
	f := newFarm(t, 2)
	v := f.newDisk(0, 4096)
	p, ctx := v[1].path("a"), t.Context()
	if s := p.once(ctx, scsitest.NewData(nil, 0), make([]byte, 6)...); s.sense != "06/29/00" {
		t.Errorf("the first command ends with %v", s)
	}
	if s := p.once(ctx, scsitest.NewData(nil, 0), make([]byte, 6)...); s != good {
		t.Errorf("the second command ends with %v: the initiator has been told", s)
	}
	rng := rand.New(rand.NewPCG(1, 1))
	for _, blocks := range []int{1, 4, 5, 64, 65, 256, 1025, 2048} { // up to 8 MiB: data that comes along, one chunk, several, several landings
		b := make([]byte, blocks*blockSize)
		for i := range b {
			b[i] = byte(rng.Uint32())
		}
		lba := rng.Uint64N(4096 - uint64(blocks))
		if s := p.write(ctx, lba, b); s != good {
			t.Fatalf("a write of %d blocks: %v", blocks, s)
		}
		if !bytes.Equal(v[0].medium.Bytes()[lba*blockSize:][:len(b)], b) {
			t.Fatalf("a write of %d blocks left something else", blocks)
		}
		if got, s := p.read(ctx, lba, len(b)); s != good || !bytes.Equal(got, b) {
			t.Fatalf("a read of %d blocks: %v, or other data", blocks, s)
		}
		d := scsitest.NewData(nil, len(b)-blockSize+1) // which the initiator expects
		if s := p.do(ctx, d, cdb16(0x88, lba, blocks)...); s != good || !bytes.Equal(d.In, b[:len(d.In)]) {
			t.Fatalf("a short read of %d blocks: %v, or other data", blocks, s)
		}
	}
	compare := append(make([]byte, blockSize), bytes.Repeat([]byte{7}, blockSize)...)
	caw := cdb16(0x89, 4095, 0)
	caw[13] = 1
	for _, want := range []status{good, {scsi.CheckCondition, "0E/1D/00"}} {
		if s := p.do(ctx, scsitest.NewData(compare, 0), caw...); s != want {
			t.Errorf("COMPARE AND WRITE: %v, want %v", s, want)
		}
	}
	if s := p.do(ctx, scsitest.NewData(nil, 0), cdb16(0x91, 0, 0)...); s != good {
		t.Errorf("SYNCHRONIZE CACHE: %v", s)
	}
	if n, _ := v[0].medium.Flushes(); n != 1 {
		t.Errorf("the owner has flushed %d times", n)
	}
	if s := p.do(ctx, scsitest.NewData(nil, 0), cdb16(0x88, 1<<40, 1)...); s.sense != "05/21/00" {
		t.Errorf("a read behind the end: %v", s)
	}
	broken := scsitest.NewData(make([]byte, 64*blockSize), 0)
	broken.Err = &scsi.SenseError{Key: scsi.AbortedCommand, ASC: 0x47, ASCQ: 0x05}
	if s := p.once(ctx, broken, cdb16(0x8A, 0, 64)...); s.sense != "0B/47/05" {
		t.Errorf("a write whose data is lost: %v", s)
	}
}

// hold keeps the next commit, whatever befalls the command.
type hold struct {
	entered  chan context.Context
	open     chan struct{}
	finished atomic.Bool
}

func (d *disk) hold() *hold {
	h := &hold{entered: make(chan context.Context, 1), open: make(chan struct{})}
	var once sync.Once
	d.medium.Before = func(ctx context.Context, op scsitest.Op, _ scsi.Extent) error {
		if op == scsitest.OpCommit {
			once.Do(func() {
				h.entered <- ctx
				<-h.open
				h.finished.Store(true)
			})
		}
		return nil
	}
	return h
}

// A command that was sent ends when it has no more effect at the owner, whatever ends it: its initiator, another one's reset, or the connection between the nodes.
func TestAbortWaitsForTheOwner(t *testing.T) {
	for _, how := range []string{"abort", "reset", "cut", "moved", "stalled"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testAbort(t, how) })
		})
	}
}

func testAbort(t *testing.T, how string) {
	f := newFarm(t, 3)
	v := f.newDisk(0, 64)
	p, other := v[1].path("a"), v[2].path("b")
	for _, p := range []*path{p, other} {
		if s := p.write(t.Context(), 0, make([]byte, blockSize)); s != good {
			t.Fatal(s)
		}
	}
	h := v[0].hold()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	type end struct {
		status
		late bool
	}
	ended := make(chan end, 2)
	go func() {
		s := p.write(ctx, 0, bytes.Repeat([]byte{1}, blockSize))
		ended <- end{s, !h.finished.Load()}
	}()
	there := <-h.entered
	want := status{Status: scsi.TaskAborted}
	switch how {
	case "abort": // too late: it was written, and the transport does not say so
		cancel()
		want = good
	case "reset":
		go func() {
			err := other.unit.Reset(t.Context(), other.nexus)
			ended <- end{late: err != nil || !h.finished.Load()}
		}()
	case "cut":
		f.cut()
		want = unknown
	case "moved": // the owner is cut off, and another epoch says what became of the write
		v[0].move(f.nodes[2])
		f.cut()
		if e := <-ended; e.status != unknown {
			t.Errorf("it ends with %v", e)
		}
		close(h.open)
		return
	case "stalled": // the owner's device does not answer, and the owner has noticed
		if n := v[0].at.owner.Cut(); n != 1 {
			t.Errorf("%d connections had commands under way", n)
		}
		<-there.Done()
		select {
		case e := <-ended:
			t.Errorf("it ends with %v while the write is in the owner's hands", e)
		default:
		}
		v[0].move(f.nodes[2])
		if e := <-ended; e.status != unknown {
			t.Errorf("it ends with %v", e)
		}
		close(h.open)
		return
	}
	<-there.Done()
	for how == "cut" && !f.connected() { // what has noticed it connects again
		time.Sleep(time.Millisecond)
	}
	if how == "cut" {
		time.Sleep(10 * time.Minute) // longer than the forwarder asks for the write's outcome
	}
	select {
	case e := <-ended:
		close(h.open)
		t.Fatalf("it ends with %v while the write is in the owner's hands", e)
	default:
	}
	close(h.open)
	e := <-ended
	if how == "reset" {
		if o := <-ended; o.Status != scsi.Good {
			e, o = o, e
		}
	}
	if e.status != want || e.late {
		t.Errorf("it ends with %v, before the write: %v; want %v", e.status, e.late, want)
	}
}

// Connections break all the time under writers that do what initiators may do with a write that ended with BUSY or ABORTED COMMAND: repeat it, or write something else, by this path or another. What was written last is there.
func TestBrokenConnections(t *testing.T) {
	f := newFarm(t, 3)
	const workers, blocks = 8, 160 // above two chunks
	rounds := 60
	if testing.Short() {
		rounds = 20
	}
	v := f.newDisk(0, workers*blocks)
	v[0].medium.Before = func(_ context.Context, op scsitest.Op, e scsi.Extent) error {
		if op == scsitest.OpCommit && rand.N(4) == 0 {
			time.Sleep(rand.N(2 * time.Millisecond)) // the device takes its time
		}
		return nil
	}
	stop, cuts := make(chan struct{}), make(chan int)
	go func() {
		for n := 0; ; n++ {
			select {
			case <-time.After(rand.N(10 * time.Millisecond)):
				f.cut()
			case <-stop:
				cuts <- n
				return
			}
		}
	}()
	var wg sync.WaitGroup
	var busy atomic.Uint64
	for w := range workers {
		var paths []*path
		for _, v := range v {
			paths = append(paths, v.path(fmt.Sprint(w)))
		}
		wg.Go(func() {
			lba := uint64(w * blocks)
			for round := range rounds {
				n := []int{1, 3, 30, blocks}[rand.N(4)] * blockSize
				b := bytes.Repeat([]byte{byte(round)}, n)
				for {
					s := paths[rand.N(3)].write(t.Context(), lba, b)
					if s == good {
						break
					}
					if s.Status != scsi.Busy && s != unknown {
						t.Errorf("a write ends with %v", s)
						return
					}
					busy.Add(1)
					if rand.N(2) == 0 {
						b = bytes.Repeat([]byte{byte(200 + rand.N(50))}, n)
					}
				}
				for {
					got, s := paths[rand.N(3)].read(t.Context(), lba, n)
					if s.Status == scsi.Busy {
						continue
					}
					if s != good || !bytes.Equal(got, b) {
						t.Errorf("round %d: %v, and %d in place of %d", round, s, got[0], b[0])
						return
					}
					break
				}
			}
		})
	}
	wg.Wait()
	close(stop)
	t.Logf("campaign: %d times all connections were cut; %d writes were told so", <-cuts, busy.Load())
}

// Two nodes that forward to each other, much and at once, never wait for each other in a circle.
func TestBothWays(t *testing.T) { synctest.Test(t, testBothWays) }

func testBothWays(t *testing.T) {
	f := newFarm(t, 2)
	const workers, blocks = 40, 256
	a, b := f.newDisk(0, workers*2), f.newDisk(1, workers*2)
	large := [2][]*volume{f.newDisk(0, blocks), f.newDisk(1, blocks)}
	var wg sync.WaitGroup
	for w := range workers {
		for _, p := range []*path{a[1].path(fmt.Sprint(w)), b[0].path(fmt.Sprint(w))} {
			wg.Go(func() {
				data := bytes.Repeat([]byte{byte(w)}, 2*blockSize)
				for range 5 {
					if s := p.write(t.Context(), uint64(2*w), data); s != good {
						t.Error(s)
					}
					if got, s := p.read(t.Context(), uint64(2*w), len(data)); s != good || !bytes.Equal(got, data) {
						t.Errorf("%v, or other data", s)
					}
				}
			})
		}
	}
	for w := range workers {
		for _, p := range []*path{large[0][1].path(fmt.Sprint(w)), large[1][0].path(fmt.Sprint(w))} {
			wg.Go(func() {
				if s := p.write(t.Context(), 0, make([]byte, blocks*blockSize)); s != good {
					t.Error(s)
				}
				if _, s := p.read(t.Context(), 0, blocks*blockSize); s != good {
					t.Error(s)
				}
			})
		}
	}
	wg.Wait()
}

// deadHost neither sends nor accepts data.
type deadHost struct{ *scsitest.Data }

func (deadHost) Receive(ctx context.Context, _ [][]byte, _ int64) error {
	<-ctx.Done()
	return ctx.Err()
}

func (d deadHost) Send(ctx context.Context, from [][]byte, off int64) error {
	return d.Receive(ctx, from, off)
}

// Ten dead hosts with four sessions each leave buffers to another host. The owner is told for which
// session each command waits.
func TestDeadHostsLeaveBuffers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFarm(t, 2)
		v, block := f.newDisk(0, 64)[1], make([]byte, 64*blockSize)
		v.medium.Before = func(ctx context.Context, op scsitest.Op, _ scsi.Extent) error {
			d, moves := map[scsitest.Op]hostshare.Direction{scsitest.OpRead: hostshare.ToHost, scsitest.OpReserve: hostshare.FromHost}[op]
			if s := hostshare.SessionOf(ctx, d); moves && (s == nil || s.PortalGroup != v.at.group) {
				t.Errorf("operation %v has the session %v", op, s)
			}
			return nil
		}
		ctx, abort := context.WithTimeout(t.Context(), time.Minute)
		var dead sync.WaitGroup
		for i := range 40 {
			p := v.path(fmt.Sprint("dead", i/4))
			p.nexus.ISID[0] = byte(i)
			v.unit.NexusEstablished(p.nexus)
			p.do(ctx, scsitest.NewData(nil, 0), make([]byte, 6)...)
			for range 3 {
				dead.Go(func() { p.once(ctx, deadHost{scsitest.NewData(block, 0)}, cdb16(0x8A, 0, 64)...) })
				dead.Go(func() { p.once(ctx, deadHost{scsitest.NewData(nil, len(block))}, cdb16(0x88, 0, 64)...) })
			}
			synctest.Wait()
		}
		p, began := v.path("alive"), time.Now()
		wrote := p.write(ctx, 0, block)
		if _, read := p.read(ctx, 0, len(block)); wrote != good || read != good || time.Since(began) > 0 {
			t.Errorf("write: %s, read: %s, after %s", wrote, read, time.Since(began))
		}
		forwarder := v.at.forwarder
		if used := forwarder.memory.Usage().UsedBytes; used < 10<<20 || used > 20<<20 {
			t.Errorf("the dead hosts hold %d bytes", used)
		}
		abort()
		dead.Wait()
		if used, held := forwarder.memory.Usage().UsedBytes, forwarder.hosts.Held(); used != 0 || held != 0 {
			t.Errorf("%d bytes of buffers and %d of shares are left", used, held)
		}
	})
}

// A node that does not read any more does not hold up who sends to it.
func TestSendEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		here, there := net.Pipe()
		defer there.Close()
		if err := newWire(here).send(header{kind: ping}); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("nobody reads, and it was sent: %v", err)
		}
	})
}

// What one path has reserved is reserved on all, and is each path's own.
func TestReservationsHoldEverywhere(t *testing.T) { synctest.Test(t, testReservationsHoldEverywhere) }

func testReservationsHoldEverywhere(t *testing.T) {
	f := newFarm(t, 3)
	v := f.newDisk(0, 64)
	var p []*path
	for _, v := range v {
		p = append(p, v.path("a")) // the same initiator
	}
	ctx, conflict := t.Context(), status{Status: scsi.ReservationConflict}
	out := func(p *path, action, kind byte, key, actionKey uint64) status {
		list := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, key), actionKey)
		return p.do(ctx, scsitest.NewData(append(list, make([]byte, 8)...), 0), 0x5F, action, kind, 0, 0, 0, 0, 0, 24, 0)
	}
	check := func(what string, want ...status) {
		t.Helper()
		for i, p := range p {
			if s := p.write(ctx, 0, make([]byte, blockSize)); s != want[i] {
				t.Errorf("%s: a write by node %d ends with %v, want %v", what, i, s, want[i])
			}
		}
	}
	check("nothing is reserved", good, good, good)
	for i, p := range p[:2] {
		if s := out(p, 0, 0, 0, uint64(i+1)); s != good { // register
			t.Fatal(s)
		}
	}
	if s := out(p[1], 1, 3, 2, 0); s != good { // reserve, exclusive access
		t.Fatal(s)
	}
	check("node 1 has the reservation", conflict, good, conflict)
	if s := out(p[0], 4, 3, 1, 2); s != good { // preempt
		t.Fatal(s)
	}
	if s := p[1].once(ctx, scsitest.NewData(nil, 0), make([]byte, 6)...); s.sense != "06/2A/05" {
		t.Errorf("who was preempted is told %v", s)
	}
	check("node 0 has it", good, conflict, conflict)
	if s := out(p[0], 3, 0, 1, 0); s != good { // clear
		t.Fatal(s)
	}

	reserve := []byte{0x16, 0, 0, 0, 0, 0}
	if s := p[2].do(ctx, scsitest.NewData(nil, 0), reserve...); s != good {
		t.Fatal(s)
	}
	check("RESERVE by node 2", conflict, conflict, good)
	v[2].unit.NexusLost(p[2].nexus, scsi.SessionClosed)
	v[2].unit.NexusEstablished(p[2].nexus)
	p[2].do(ctx, scsitest.NewData(nil, 0), make([]byte, 6)...) // behind the loss on the same connection
	check("its session has ended", good, good, good)
	if s := p[2].do(ctx, scsitest.NewData(nil, 0), reserve...); s != good {
		t.Fatal(s)
	}
	f.cut()
	for s := conflict; s != good; { // until the owner has noticed
		if s = p[0].write(ctx, 0, make([]byte, blockSize)); s != good && s != conflict {
			t.Fatal(s)
		}
	}
	for s := (status{Status: scsi.Busy}); s != (status{Status: scsi.CheckCondition, sense: "06/29/00"}); {
		if s = p[2].once(ctx, scsitest.NewData(nil, 0), make([]byte, 6)...); s == good {
			t.Error("who has lost its reservation with the connection is not told")
			break
		}
	}
}

// The first command after POWER ON, RESET waits for its data, and RESERVE overtakes it: what it reserves stays reserved, or the initiator is told.
func TestReserveOvertakes(t *testing.T) { synctest.Test(t, testReserveOvertakes) }

func testReserveOvertakes(t *testing.T) {
	for _, cut := range []bool{false, true} {
		f := newFarm(t, 3)
		v := f.newDisk(0, 64)
		p, other, ctx := v[1].path("a"), v[2].path("b"), t.Context()
		tur := func() status { return p.once(ctx, scsitest.NewData(nil, 0), make([]byte, 6)...) }
		if s := tur(); s.sense != "06/29/00" {
			t.Fatal(s)
		}
		entered, open, ended := make(chan struct{}), make(chan struct{}), make(chan status)
		slow := source{scsitest.NewData(make([]byte, blockSize), 0), func() {
			close(entered)
			<-open
		}}
		go func() { ended <- p.once(ctx, slow, cdb16(0x8A, 0, 1)...) }()
		<-entered
		if s := p.once(ctx, scsitest.NewData(nil, 0), 0x16, 0, 0, 0, 0, 0); s != good {
			t.Fatal(s)
		}
		if cut {
			f.cut()
		}
		close(open)
		s := <-ended
		for s.Status == scsi.Busy || s == unknown {
			s = tur()
		}
		if cut {
			if s.sense != "06/29/00" {
				t.Errorf("the reservation went with the connection, and the initiator is told %v", s)
			}
			continue
		}
		if s != good {
			t.Errorf("the write ends with %v", s)
		}
		if s := other.write(ctx, 0, make([]byte, blockSize)); s.Status != scsi.ReservationConflict {
			t.Errorf("another initiator's write ends with %v", s)
		}
	}
}

// A command for a volume that is on its way waits, and is executed once, by its next owner. One that comes late for an epoch is refused.
func TestRefused(t *testing.T) { synctest.Test(t, testRefused) }

func testRefused(t *testing.T) {
	f := newFarm(t, 3)
	v := f.newDisk(0, 64)
	p := v[1].path("a")
	v[0].move(nil)
	var commits atomic.Int32
	v[0].medium.Before = func(_ context.Context, op scsitest.Op, _ scsi.Extent) error {
		if op == scsitest.OpCommit {
			commits.Add(1)
		}
		return nil
	}
	ended := make(chan status, 1)
	go func() { ended <- p.write(t.Context(), 0, bytes.Repeat([]byte{1}, 8*blockSize)) }()
	select {
	case s := <-ended:
		t.Fatalf("nobody serves the volume, and the write ends with %v", s)
	case <-time.After(10 * time.Millisecond):
	}
	v[0].move(f.nodes[2])
	if s := <-ended; s != good || commits.Load() != 1 {
		t.Errorf("the write ends with %v and was committed %d times", s, commits.Load())
	}

	out := f.nodes[1].forwarder.peer(f.nodes[2].id).conn.Load()
	cmd := request{unit: unit{v[0].id, 1, p.nexus}, cdb: cdb16(0x93, 0, 64)}
	if _, err := out.do(t.Context(), &call{f: f.nodes[1].forwarder, head: header{kind: command}}, cmd.append(nil)); !errors.Is(err, errRefused) || commits.Load() != 1 {
		t.Errorf("a command of an epoch that has passed: %v", err)
	}
}

// lapsed is the context of a command whose initiator may have gone on by another path. Nobody has noticed yet.
type lapsed struct{ context.Context }

func (lapsed) Err() error { return context.Canceled }

// source is an initiator's data, before which something happens. It comes whatever befalls the command.
type source struct {
	*scsitest.Data
	before func()
}

func (d source) Receive(ctx context.Context, into [][]byte, off int64) error {
	d.before()
	return d.Data.Receive(context.WithoutCancel(ctx), into, off)
}

// Right before a command is sent it is asked whether its initiator still wants it: this node may have stood still.
func TestLapsed(t *testing.T) { synctest.Test(t, testLapsed) }

func testLapsed(t *testing.T) {
	f := newFarm(t, 2)
	v := f.newDisk(0, 64)
	p := v[1].path("a")
	if s := p.write(t.Context(), 0, make([]byte, blockSize)); s != good {
		t.Fatal(s)
	}
	data := source{scsitest.NewData(bytes.Repeat([]byte{1}, blockSize), 0), func() {}}
	if s := p.once(lapsed{t.Context()}, data, cdb16(0x8A, 0, 1)...); s.Status != scsi.TaskAborted || v[0].medium.Bytes()[0] != 0 {
		t.Errorf("the write ends with %v, and the volume has %d", s, v[0].medium.Bytes()[0])
	}
}

// Who waits in vain for an owner is to try again, and to use another path if this node knows of none that could come.
func TestPatience(t *testing.T) {
	f := newFarm(t, 2)
	v := f.newDisk(0, 64)
	impatient := New(Options{Patience: time.Millisecond, Logger: slog.New(slog.DiscardHandler), Dial: func(context.Context, uuid.UUID) (net.Conn, error) {
		return nil, errors.New("the cable is cut")
	}})
	defer impatient.Close()
	v[1].at.forwarder = impatient
	v[0].move(nil)
	p := v[1].path("a")
	if s := p.write(t.Context(), 0, make([]byte, blockSize)); s.Status != scsi.Busy {
		t.Errorf("nobody serves the volume: %v", s)
	}
	v[0].move(f.nodes[0])
	if s := p.write(t.Context(), 0, make([]byte, blockSize)); s.sense != "02/04/0C" {
		t.Errorf("the owner is not reached: %v", s)
	}
	v[1].lost = true
	if s := p.write(t.Context(), 0, make([]byte, blockSize)); s.sense != "02/04/0C" {
		t.Errorf("the node is cut off: %v", s)
	}
}

// What was cut anywhere is not understood, and nothing that another node sends makes this one panic.
func FuzzDecode(f *testing.F) {
	r := request{
		unit: unit{uuid.New(), 5, scsi.Nexus{InitiatorName: "i", TargetName: "target", PortalGroup: 3, ISID: [6]byte{1, 2}}},
		out:  4, in: 9, attribute: scsi.Ordered, cdb: []byte{1, 2, 3},
	}
	whole := append(r.append(nil), "data"...)
	f.Add(whole)
	f.Add(appendQuery(nil, r.unit, cache.Attempt{Epoch: 4, After: 9, LBA: 8, Blocks: 1, Sum: 7, FUA: true}))
	for n := range whole {
		if _, _, err := decodeRequest(whole[:n]); !errors.Is(err, errGarbage) {
			f.Errorf("%d of %d bytes are taken for a command", n, len(whole))
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		r, out, err := decodeRequest(b)
		if err == nil && !bytes.Equal(append(r.append(nil), out...), b) && b[unitBytes+len(r.nexus.InitiatorName)+len(r.nexus.TargetName)+17] == 0 {
			t.Errorf("% x became %+v", b, r)
		}
		if u, a, err := decodeQuery(b); err == nil && !bytes.Equal(appendQuery(nil, u, a), b) {
			t.Errorf("% x became %+v", b, a)
		}
		_, _, _ = decodeResult(header{}, b)
		var h header
		if len(b) >= headerBytes {
			_ = h.get(b)
		}
	})
}
