package replicator

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/identity"
	"github.com/isergate/isergate/cluster/link"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/replication"
	"github.com/isergate/isergate/internal/network"
	"github.com/isergate/isergate/internal/network/simnet"
	"github.com/isergate/isergate/internal/testtier"
)

// patience is how long a test may take on a machine that is busy with other things.
const patience = 2 * time.Minute

// inSimulatedTime runs a parallel test in simulated time.
func inSimulatedTime(t *testing.T, test func(t *testing.T)) {
	t.Parallel()
	synctest.Test(t, test)
}

// timing says what a test does about leases, which a busy machine must not be able to end unexpectedly.
type timing int

const (
	simulated   timing = iota // on a simulated network, within inSimulatedTime
	longLeases                // on real sockets, with no failover
	shortLeases               // on real sockets, for fault tests in which a lease may lapse at any time
)

// withFaults runs a fault test in simulated time. The long tier uses real sockets instead, on which
// callers also send their own records.
func withFaults(t *testing.T, test func(*testing.T, timing)) {
	if testtier.Long.On() {
		test(t, shortLeases)
		return
	}
	inSimulatedTime(t, func(t *testing.T) { test(t, simulated) })
}

// world is some nodes in this process. They talk TLS, and agree by the cluster's real state machine; journals, home maps and the bucket are in memory.
type world struct {
	testing.TB
	protocol  replication.Options
	log       *slog.Logger
	authority *identity.Authority
	root      []byte
	peers     []identity.Peer
	council   council
	nodes     []*node
	volumes   []*truth

	mu    sync.Mutex // guards all below
	conns map[net.Conn][2]int
	cut   int // nobody reaches this node, and it nobody; -1: none
}

// node is one machine: what it keeps, and its process.
type node struct {
	w       *world
	i       int
	seat    *seat
	disks   []*disk
	older   bool // it does not speak BulkProtocol
	streams int
	listen  string

	visits    atomic.Int64 // of volumes that it serves
	receiving atomic.Pointer[func(context.Context, *store, *journal.Record)]

	address  atomic.Pointer[string]
	endpoint *link.Endpoint
	r        *Replicator
	stores   []*store // nil while it is down; guarded by world.mu
}

// running returns the volumes of a node; nil while it is down.
func (n *node) running() []*store {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	return n.stores
}

func (n *node) run(stores []*store) {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	n.stores = stores
}

func newWorld(t testing.TB, mode timing, nodes, volumes int, protocol replication.Options) *world {
	return newWorldAt(t, mode, meta.SupportedLevel(), nodes, volumes, protocol)
}

func newWorldAt(t testing.TB, mode timing, level uint8, nodes, volumes int, protocol replication.Options) *world {
	certificate, key, err := identity.NewAuthority(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	a, err := identity.LoadAuthority(certificate, key)
	if err != nil {
		t.Fatal(err)
	}
	w := &world{TB: t, protocol: protocol, authority: a, root: certificate, conns: map[net.Conn][2]int{}, cut: -1}
	out := io.Discard
	if testtier.Verbose() {
		out = os.Stderr
	}
	w.log = slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: slog.LevelWarn}))
	w.council.lease = testLease
	if mode == longLeases {
		w.council.lease = meta.MaxLease
	}
	w.council.start(t)
	lan := simnet.New(t)
	for i := range nodes {
		id := uuid.New()
		w.peers = append(w.peers, identity.Peer{ID: id, Name: fmt.Sprintf("node-%d", i), Address: fmt.Sprint(i)})
		n := &node{w: w, i: i, seat: w.council.join(id), streams: 1, listen: "127.0.0.1:0"}
		if mode == simulated {
			host := lan.NewInterface()
			host.Delay.Store(int64(time.Millisecond))
			n.listen = host.Address(simnet.ClusterPort)
		}
		if nodes > 2 {
			n.streams += i % 3 // nodes need not agree
		}
		for range volumes {
			n.disks = append(n.disks, new(disk))
		}
		w.nodes = append(w.nodes, n)
	}
	var records []*meta.Volume
	for i := range volumes {
		v := &truth{w: w, i: i, id: uuid.NewSHA1(uuid.Nil, fmt.Append(nil, i))} // the same stream in every run
		w.volumes = append(w.volumes, v)
		var place []uuid.UUID
		for k := range nodes {
			place = append(place, w.peers[(i+k)%nodes].ID)
		}
		records = append(records, &meta.Volume{ID: v.id, Name: v.id.String(), Policy: cache.DefaultPolicy, FirstEpoch: 1, Placement: place})
	}
	w.council.update(func(s *meta.State) {
		s.Level = level
		for _, v := range records {
			meta.Put(&s.Volumes, v)
		}
	})
	for _, n := range w.nodes {
		n.start()
	}
	t.Cleanup(func() {
		for _, n := range w.nodes {
			n.stop()
		}
		w.council.end()
	})
	return w
}

// start starts the process of a node.
func (n *node) start() {
	w := n.w
	signer, key, err := identity.NewKey()
	if err != nil {
		w.Fatal(err)
	}
	chain, err := w.authority.Issue(w.peers[n.i].Name, signer.Public(), time.Now())
	if err != nil {
		w.Fatal(err)
	}
	c, err := (&identity.Identity{Key: key, Chain: chain, Roots: [][]byte{w.root}, Peers: w.peers}).Credentials()
	if err != nil {
		w.Fatal(err)
	}
	socket, err := network.Listen(n.listen)
	if err != nil {
		w.Fatal(err)
	}
	address := socket.Addr().String()
	n.address.Store(&address)
	n.endpoint = link.Listen(socket, c, w.log, func(ctx context.Context, network, address string) (net.Conn, error) {
		return w.dial(ctx, n.i, int(address[0]-'0'))
	})
	s, err := n.endpoint.Open(Protocol)
	if err != nil {
		w.Fatal(err)
	}
	var bulk *link.Stream
	if !n.older {
		if bulk, err = n.endpoint.Open(BulkProtocol); err != nil {
			w.Fatal(err)
		}
	}
	n.seat.cut.Store(false)
	n.r = New(n.seat, s, Options{Protocol: w.protocol, Bulk: bulk, Streams: n.streams, Logger: w.log.With("node", n.i)})
	stores := []*store{}
	for i, d := range n.disks {
		stores = append(stores, d.open(n, w.volumes[i]))
	}
	n.run(stores)
}

// stop ends the process. What its journals have not synced is lost.
func (n *node) stop() {
	stores := n.running()
	if stores == nil {
		return
	}
	n.run(nil)
	n.seat.cut.Store(true)
	for _, s := range stores {
		s.crash()
	}
	n.r.Close()
	n.endpoint.Close()
	for _, s := range stores {
		s.done.Wait()
		n.w.until("each record is journaled or abandoned", func() bool { return s.entries.Load() == 0 }) // also by a client that has just come
	}
}

// failJournals has the node's journals take and sync nothing any more.
func (n *node) failJournals() {
	for _, s := range n.running() {
		s.mu.Lock()
		s.failing = true
		s.mu.Unlock()
	}
}

func (w *world) dial(ctx context.Context, from, to int) (net.Conn, error) {
	w.mu.Lock()
	cut := w.cut
	w.mu.Unlock()
	address := w.nodes[to].address.Load()
	if address == nil || cut == from || cut == to {
		return nil, errors.New("cut off")
	}
	c, err := network.At(w.nodes[from].listen).DialContext(ctx, "tcp", *address)
	if err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.cut == from || w.cut == to { // since it was dialed: breakConns did not know it
		c.Close()
		return nil, errors.New("cut off")
	}
	w.conns[c] = [2]int{from, to}
	return c, nil
}

// breakConns ends connections, all of a node's or any.
func (w *world) breakConns(which func(from, to int) bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for c, ends := range w.conns {
		if which(ends[0], ends[1]) {
			c.Close()
			delete(w.conns, c)
		}
	}
}

// isolate cuts a node off, from the cluster too; -1: none.
func (w *world) isolate(i int) {
	w.mu.Lock()
	w.cut = i
	w.mu.Unlock()
	for _, n := range w.nodes {
		if n.running() != nil {
			n.seat.cut.Store(n.i == i)
		}
	}
	w.breakConns(func(from, to int) bool { return from == i || to == i })
}

// until waits for something that has to come.
func (w *world) until(what string, is func() bool) {
	w.Helper()
	for end := time.Now().Add(patience); !is(); time.Sleep(time.Millisecond) {
		if w.Failed() {
			w.FailNow()
		}
		if time.Now().After(end) {
			for i, v := range w.volumes {
				c := w.council.state().Configuration(v.id)
				w.Logf("volume %d: %+v", i, c)
				for _, n := range w.nodes {
					if all := n.running(); all != nil {
						s := all[i]
						progress := s.volume.Progress()
						s.mu.Lock()
						w.Logf("  node %d (%v): standing %+v, end %d, serves %d, committed %d, home %d: %+v", n.i, n.seat.id, s.log.standing, s.log.end(), s.epoch, s.committed, s.disk.home, progress)
						s.mu.Unlock()
					}
				}
			}
			w.Fatalf("this does not happen: %s", what)
		}
	}
}

// council is the cluster: its state machine, and a leader who counts leases.
type council struct {
	successor atomic.Pointer[uuid.UUID] // of every volume

	t                testing.TB
	lease            time.Duration
	entries, batches atomic.Int64 // lease renewals are not counted

	mu      sync.Mutex // guards all below
	machine *meta.Machine
	changed chan struct{}
	seats   []*seat
	renewed map[uuid.UUID]time.Time

	stop chan struct{}
	done sync.WaitGroup
}

// testLease is how long a node may serve. The leader waits for twice as long.
const testLease = 300 * time.Millisecond

// seat is a node's part in the council. It implements Cluster.
type seat struct {
	c       *council
	id      uuid.UUID
	journal atomic.Pointer[uuid.UUID]
	cut     atomic.Bool
	known   atomic.Pointer[meta.State]
	lease   atomic.Pointer[cluster.Lease]
}

func (c *council) start(t testing.TB) {
	c.t, c.machine, c.changed, c.renewed, c.stop = t, meta.NewMachine(), make(chan struct{}), map[uuid.UUID]time.Time{}, make(chan struct{})
	c.done.Go(func() {
		for {
			select {
			case <-c.stop:
				return
			case <-time.After(10 * time.Millisecond):
				c.lead()
			}
		}
	})
}

func (c *council) end() {
	close(c.stop)
	c.done.Wait()
}

func (c *council) state() *meta.State {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.machine.State()
}

// do decides on a command.
func (c *council) do(by uuid.UUID, command meta.Command) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.machine.State()
	command.ID, command.By, command.After = uuid.New(), by, s.Index
	text, err := command.Encode()
	if err != nil {
		return err
	}
	out, err := c.machine.Apply(s.Index+1, 1, text)
	if err != nil {
		panic(err)
	}
	if command.Renew == nil {
		c.entries.Add(1)
	}
	close(c.changed)
	c.changed = make(chan struct{})
	return out.Err
}

func (c *council) update(change func(*meta.State)) {
	s := c.state()
	next := s.Draft()
	change(next)
	u, err := s.Diff(next)
	if err == nil {
		err = c.do(uuid.Nil, meta.Command{Update: u})
	}
	if err != nil {
		c.t.Error(err)
	}
}

// join adds a node.
func (c *council) join(id uuid.UUID) *seat {
	s := &seat{c: c, id: id}
	j := uuid.New()
	s.journal.Store(&j)
	s.lease.Store(new(cluster.Lease))
	s.known.Store(new(meta.State))
	c.update(func(s *meta.State) {
		meta.Put(&s.Nodes, &meta.Node{ID: id, Server: id, Name: id.String(), Address: "a:1", State: meta.Up, Knows: meta.SupportedLevel()})
	})
	s.renew()
	c.mu.Lock()
	c.seats = append(c.seats, s)
	c.mu.Unlock()
	return s
}

// renew renews a node's lease.
func (s *seat) renew() {
	l := cluster.Lease{From: time.Now(), Length: s.c.lease}
	s.c.mu.Lock()
	s.c.renewed[s.id] = l.From
	s.c.mu.Unlock()
	r := &meta.Renew{Length: l.Length, Journal: *s.journal.Load()}
	if was := s.c.state().Lease(s.id); was != nil {
		r.Revision = was.Revision
	}
	if s.c.do(s.id, meta.Command{Renew: r}) != nil {
		return
	}
	s.c.mu.Lock()
	s.c.renewed[s.id] = time.Now()
	s.known.Store(s.c.machine.State())
	s.c.mu.Unlock()
	s.lease.Store(&l)
}

// lead renews leases, ends those that have run out, and gives volumes new owners.
func (c *council) lead() {
	began := time.Now() // before leases are renewed: whatever it takes, nobody is late for that
	c.mu.Lock()
	seats := c.seats
	c.mu.Unlock()
	for _, s := range seats {
		if !s.cut.Load() && !s.lease.Load().Holds(time.Now().Add(c.lease-testLease/4)) {
			s.renew()
		}
	}
	state := c.state()
	for _, l := range state.Leases {
		c.mu.Lock()
		late := began.Sub(c.renewed[l.Node]) > 2*c.lease
		c.mu.Unlock()
		if late && !l.Expired {
			_ = c.do(uuid.Nil, meta.Command{Expire: &meta.Expire{Node: l.Node, Revision: l.Revision}})
		}
	}
	state = c.state()
	var moves []meta.Move
	var owned map[uuid.UUID]int
	for _, x := range state.Configurations {
		if !state.Ownerless(x) {
			continue
		}
		if owned == nil {
			owned = state.Owned()
		}
		if next := state.Successor(x, owned); next != uuid.Nil {
			owned[next]++
			moves = append(moves, meta.Move{Volume: x.Volume, Version: x.Version, Owner: next})
		}
	}
	if moves != nil {
		_ = c.do(uuid.Nil, meta.Command{TakeOver: &meta.TakeOver{Moves: moves}})
	}
}

func (s *seat) ID() uuid.UUID        { return s.id }
func (s *seat) Lease() cluster.Lease { return *s.lease.Load() }

func (s *seat) State() *meta.State {
	if !s.cut.Load() {
		s.c.mu.Lock()
		defer s.c.mu.Unlock()
		s.known.Store(s.c.machine.State())
	}
	return s.known.Load()
}

func (s *seat) Watch(ctx context.Context, after uint64) (*meta.State, error) {
	for {
		s.c.mu.Lock()
		changed := s.c.changed
		s.c.mu.Unlock()
		if x := s.State(); x.Index > after {
			return x, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (s *seat) Reconfigure(_ context.Context, r meta.Reconfigure) error {
	if s.cut.Load() {
		return cluster.ErrUnavailable
	}
	return s.c.do(s.id, meta.Command{Reconfigure: &r})
}

func (s *seat) TakeOver(_ context.Context, moves ...meta.Move) error {
	if s.cut.Load() {
		return cluster.ErrUnavailable
	}
	return s.c.do(s.id, meta.Command{TakeOver: &meta.TakeOver{Moves: moves, Released: true}})
}

func (s *seat) Propose(_ context.Context, b meta.Batch) error {
	if s.cut.Load() {
		return cluster.ErrUnavailable
	}
	s.c.batches.Add(1)
	return s.c.do(s.id, meta.Command{Batch: &b})
}

// truth is what really happened to a volume, and its bucket.
type truth struct {
	w  *world
	i  int
	id uuid.UUID

	mu     sync.Mutex // guards all below
	acked  []uint32   // digests, by LSN
	epochs int        // in which the volume was served
	bucket []item     // by LSN
	epoch  uint64     // of who wrote to the bucket last
	loads  int        // from the bucket
}

func (v *truth) count() int {
	v.mu.Lock()
	defer v.mu.Unlock()
	return len(v.acked)
}

// item is something in a journal: a standing, or a record.
type item struct {
	standing *cache.Standing
	rec      journal.Record
	payload  []byte
	mark     uint64
}

// logged is what the items of a journal say.
type logged struct {
	standing cache.Standing
	records  []item // that follow each other
}

func (l *logged) end() cache.LSN {
	if n := len(l.records); n > 0 {
		return cache.LSN(l.records[n-1].rec.LSN)
	}
	return l.standing.End
}

func (l *logged) add(it item) {
	keep := it.rec.LSN
	if s := it.standing; s != nil {
		if s.Incarnation != l.standing.Incarnation && l.standing.Incarnation != [16]byte{} || s.End > l.end() {
			l.records = nil
		}
		l.standing, keep = *s, uint64(s.End)+1
	}
	for n := len(l.records); n > 0 && l.records[n-1].rec.LSN >= keep; n-- {
		l.records = l.records[:n-1]
	}
	if it.standing == nil {
		l.records = append(slices.Clip(l.records), it)
	}
}

func (l *logged) find(lsn cache.LSN) (item, bool) {
	if n := len(l.records); n > 0 {
		if first := cache.LSN(l.records[0].rec.LSN); lsn >= first && lsn-first < cache.LSN(n) {
			return l.records[lsn-first], true
		}
	}
	return item{}, false
}

// disk is what a node keeps of a volume.
type disk struct {
	items []item    // of the journal, synced
	home  cache.LSN // up to where it has the volume from the bucket
}

// store is a volume on a running node. It implements Replica.
type store struct {
	disk    *disk
	n       *node
	truth   *truth
	volume  *Volume
	journal [16]byte
	done    sync.WaitGroup
	entries atomic.Int64 // neither journaled nor abandoned yet

	mu        sync.Mutex // guards all below, and the disk
	log       logged     // with what is not synced yet
	pending   []item
	wake      chan struct{}
	dead      bool
	failing   bool // the journal
	epoch     uint64
	committed cache.LSN
	stored    cache.LSN
	halted    error
}

func (d *disk) open(n *node, t *truth) *store {
	s := &store{disk: d, n: n, truth: t, journal: *n.seat.journal.Load(), wake: make(chan struct{}, 1), stored: d.home}
	for _, it := range d.items {
		s.log.add(it)
	}
	h := cache.Held{Standing: s.log.standing}
	for _, it := range s.log.records {
		if cache.LSN(it.rec.LSN) > h.Standing.Base {
			h.Records = append(h.Records, cache.HeldRecord{Epoch: it.rec.Epoch, LSN: cache.LSN(it.rec.LSN), Bytes: it.rec.PayloadBytes + 100, Digest: it.rec.Digest})
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.volume = n.r.Open(t.id, s, h)
	s.done.Go(s.sync)
	return s
}

func (s *store) crash() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dead = true
	close(s.wake)
}

var errDead = errors.New("the process has ended")

// submit hands something to the journal.
func (s *store) submit(it item) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failing {
		return cache.ErrJournal
	}
	if s.dead {
		return errDead
	}
	s.log.add(it)
	s.pending = append(s.pending, it)
	select {
	case s.wake <- struct{}{}:
	default:
	}
	return nil
}

// sync is the journal, and now and then it destages and gives records up.
func (s *store) sync() {
	for range s.wake {
		if rand.IntN(4) == 0 {
			time.Sleep(rand.N(2 * time.Millisecond))
		}
		s.mu.Lock()
		if s.dead || s.failing || len(s.pending) == 0 {
			s.mu.Unlock()
			continue
		}
		k := 1 + rand.IntN(len(s.pending))
		mark := s.pending[k-1].mark
		s.disk.items = append(s.disk.items, s.pending[:k]...)
		s.pending = slices.Delete(s.pending, 0, k)
		if len(s.pending) > 0 {
			select {
			case s.wake <- struct{}{}:
			default:
			}
		}
		v := s.volume
		s.trim()
		s.destage()
		home := s.disk.home
		s.mu.Unlock()
		v.Synced(mark)
		if rand.IntN(50) == 0 {
			if at := v.Release(home); at > home {
				s.n.w.Errorf("LSN %d is given up, and the home map has %d", at, home)
			}
		}
	}
}

// trim drops what the journal may drop. The caller holds mu.
func (s *store) trim() {
	all := s.disk.items
	last, i := len(all)-1, 0
	for last >= 0 && all[last].standing == nil {
		last--
	}
	for i < last && (all[i].standing != nil || cache.LSN(all[i].rec.LSN) <= all[last].standing.Base) {
		i++
	}
	if i > 20 {
		s.disk.items = slices.Delete(all, 0, i)
		base := all[last-i].standing.Base
		for len(s.log.records) > 0 && cache.LSN(s.log.records[0].rec.LSN) <= base {
			s.log.records = s.log.records[1:]
		}
	}
}

// destage brings what is committed to the bucket, or follows the bucket. The caller holds mu.
func (s *store) destage() {
	t := s.truth
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.epoch != 0 && s.epoch >= t.epoch {
		t.epoch = s.epoch
		for at := cache.LSN(len(t.bucket)) + 1; at <= s.committed; at++ {
			it, ok := s.log.find(at)
			if !ok {
				s.n.w.Errorf("node %d owns epoch %d, and has neither LSN %d nor is it in the bucket", s.n.i, s.epoch, at)
				return
			}
			t.bucket = append(t.bucket, it)
		}
		s.stored = cache.LSN(len(t.bucket))
	}
	s.disk.home = max(s.disk.home, min(s.stored, s.log.end()))
}

func (s *store) JournalIncarnation() [16]byte { return s.journal }

func (s *store) Stand(x cache.Standing, mark uint64) error {
	return s.submit(item{standing: &x, mark: mark})
}

// Fence journals a record with a payload, which only the owner knows.
func (s *store) Fence(epoch uint64, lsn cache.LSN, mark uint64, _ bool) error {
	text := fmt.Appendf(nil, "epoch %d begins at node %d", epoch, s.n.i)
	return s.submit(item{rec: journal.Record{Epoch: epoch, LSN: uint64(lsn), Kind: journal.KindNote, PayloadBytes: uint32(len(text))}, payload: text, mark: mark})
}

// entry implements cache.Entry.
type entry struct {
	s *store
	item
}

func (s *store) entry(rec journal.Record, payload []byte) *entry {
	s.entries.Add(1)
	b := binary.LittleEndian.AppendUint64([]byte{byte(rec.Kind)}, rec.Offset)
	if rec.Digest = max(1, crc32.Update(crc32.ChecksumIEEE(b), crc32.IEEETable, payload)); rec.Kind == journal.KindNote {
		rec.Digest = 0
	}
	return &entry{s, item{rec: rec, payload: payload}}
}

func (e *entry) Bytes() uint32  { return e.rec.PayloadBytes + 100 }
func (e *entry) Digest() uint32 { return e.rec.Digest }
func (e *entry) Abandon()       { e.s.entries.Add(-1) }
func (e *entry) Journal(epoch uint64, lsn cache.LSN, mark uint64, _ bool) (lead journal.Lead, err error) {
	e.s.entries.Add(-1)
	e.rec.Epoch, e.rec.LSN, e.mark = epoch, uint64(lsn), mark
	return lead, e.s.submit(e.item)
}

func (s *store) Receive(ctx context.Context, rec journal.Record, _ bool, fill func(into [][]byte) error) (cache.Entry, error) {
	if rand.IntN(100) == 0 {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(rand.N(5 * time.Millisecond)):
		}
	}
	hook := s.n.receiving.Load()
	if hook != nil {
		(*hook)(ctx, s, &rec)
	}
	if rand.IntN(5000) == 0 && hook == nil && len(s.n.w.volumes) < 100 { // the tests of many volumes cannot wait for a retry
		return nil, cache.ErrBusy
	}
	payload := make([]byte, rec.PayloadBytes)
	cut := min(len(payload), journal.BlockSize)
	if err := fill([][]byte{payload[:cut], payload[cut:]}); err != nil {
		return nil, err
	}
	return s.entry(rec, payload), nil
}

func (s *store) Fetch(after, last cache.LSN, visit func(rec *journal.Record, payload [][]byte) error) error {
	for at := after + 1; at <= last; at++ {
		s.mu.Lock()
		it, ok := s.log.find(at)
		ok = ok && at+50 > s.stored // others find the rest in the bucket
		s.mu.Unlock()
		if !ok {
			return cache.ErrGone
		}
		cut := len(it.payload) / 2
		if err := visit(&it.rec, [][]byte{it.payload[:cut], it.payload[cut:]}); err != nil {
			return err
		}
	}
	return nil
}

// Serve checks that a new owner has everything that was acknowledged.
func (s *store) Serve(epoch uint64, fence cache.LSN) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.epoch, s.committed = epoch, 0
	t := s.truth
	t.mu.Lock()
	defer t.mu.Unlock()
	t.epochs++
	if it, ok := s.log.find(fence); !ok || it.rec.Epoch != epoch || it.rec.Kind != journal.KindNote {
		s.n.w.Errorf("epoch %d does not begin with its fence record at LSN %d", epoch, fence)
	}
	s.compare(fmt.Sprintf("node %d begins to serve epoch %d", s.n.i, epoch))
}

// compare holds the log against what was acknowledged. The caller holds both locks.
func (s *store) compare(when string) {
	for i, digest := range s.truth.acked {
		lsn := cache.LSN(i + 1)
		it, ok := s.log.find(lsn)
		if !ok && lsn <= s.disk.home && i < len(s.truth.bucket) {
			it, ok = s.truth.bucket[i], true
		}
		if !ok || it.rec.Digest != digest {
			s.n.w.Errorf("%s: volume %d: LSN %d was acknowledged with digest %08x, and is there: %v, with digest %08x", when, s.truth.i, lsn, digest, ok, it.rec.Digest)
			return
		}
	}
}

func (s *store) Standby() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.epoch = 0
}

func (s *store) Lapse(bool)        {}
func (s *store) Lead(journal.Lead) {}

// Committed acknowledges.
func (s *store) Committed(lsn cache.LSN) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.truth
	t.mu.Lock()
	defer t.mu.Unlock()
	for at := s.committed + 1; at <= lsn; at++ {
		it, ok := s.log.find(at)
		switch {
		case !ok && at <= s.disk.home:
		case !ok || at > cache.LSN(len(t.acked))+1:
			s.n.w.Errorf("volume %d: node %d acknowledges LSN %d, and has it: %v", t.i, s.n.i, at, ok)
		case at > cache.LSN(len(t.acked)):
			t.acked = append(t.acked, it.rec.Digest)
		case t.acked[at-1] != it.rec.Digest:
			s.n.w.Errorf("volume %d: LSN %d is acknowledged by node %d with another digest", t.i, at, s.n.i)
		}
	}
	s.committed = lsn
}

func (s *store) InBucket(lsn cache.LSN) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stored = max(s.stored, lsn)
}

func (s *store) Stored() cache.LSN {
	s.n.visits.Add(1)
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stored
}

func (s *store) Load(lsn cache.LSN, loaded func(lsn cache.LSN, epoch uint64)) {
	s.done.Go(func() {
		s.mu.Lock()
		t := s.truth
		t.mu.Lock()
		at, epoch := cache.LSN(len(t.bucket)), t.epoch
		t.loads++
		t.mu.Unlock()
		if at < lsn {
			s.n.w.Errorf("LSN %d is to be loaded, and the bucket has %d", lsn, at)
		}
		s.disk.home, s.stored = at, at
		s.mu.Unlock()
		loaded(at, epoch)
	})
}

func (s *store) Halt(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.halted = err
	s.n.w.Errorf("node %d halts volume %d: %v", s.n.i, s.truth.i, err)
}
