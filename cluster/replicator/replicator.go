// Package replicator drives the replication protocol (cluster/replication) for the volumes of a node: between the journal, the other nodes and what
// the cluster agrees on. DESIGN.md in this directory has the parts, the guarantees and the faults.
package replicator

import (
	"context"
	"errors"
	"hash/crc32"
	"log/slog"
	"maps"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/link"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/replication"
	"github.com/isergate/isergate/objectstore/backoff"
)

// Replica is one volume in the journal and the home map of this node. *cache.Replica implements it. None of the methods waits, but Receive, Lead and Fetch.
type Replica interface {
	// JournalIncarnation is made anew with each new journal of the node.
	JournalIncarnation() [16]byte
	// Stand and Fence journal a standing, and the first record of an epoch of this node's, in the order of the calls and those of Entry.Journal. An error is final. Whole: this node has all that the
	// owner before has acknowledged, at any level.
	Stand(s cache.Standing, mark uint64) error
	Fence(epoch uint64, lsn cache.LSN, mark uint64, whole bool) error
	// Receive makes a record ready for the journal, when there is room for it, and soon; fill puts the payload there. For what is needed there is more room. cache.ErrRange: no volume has such a record.
	// If ctx is cancelled and there is no room, it returns context.Canceled without calling fill.
	Receive(ctx context.Context, rec journal.Record, needed bool, fill func(into [][]byte) error) (cache.Entry, error)
	// Lead does the journal's work where Entry.Journal has returned a lead. It waits for the device, and calls Volume.Synced. It may go on when Volume.Close has returned: it is about the journal, not the volume.
	Lead(lead journal.Lead)
	// Fetch calls visit for the records behind after up to last, in order. Payload is valid during the call. An error of visit's ends it. cache.ErrGone: one of them is not kept for other nodes any more. Stored covers it then.
	Fetch(after, last cache.LSN, visit func(rec *journal.Record, payload [][]byte) error) error
	// Serve makes this node the owner, Standby ends that.
	Serve(epoch uint64, fence cache.LSN)
	Standby()
	// Lapse tells an owner that its lease has run out, or that it has another one.
	Lapse(lapsed bool)
	// Committed moves the commit point, InBucket what a replica knows of the bucket; Stored tells what this node knows of it.
	Committed(lsn cache.LSN)
	InBucket(lsn cache.LSN)
	// When Stored grows, the replica calls Volume.Wake.
	Stored() cache.LSN
	// Load makes the node's copy of the volume anew from the bucket, up to lsn at least. It calls loaded from another goroutine.
	Load(lsn cache.LSN, loaded func(lsn cache.LSN, epoch uint64))
	// Halt takes the volume out of service on this node.
	Halt(err error)
}

// Cluster is what the nodes agree on, as this node sees it. *cluster.Member implements it.
type Cluster interface {
	ID() uuid.UUID
	Lease() cluster.Lease // a state that is read afterwards is no older
	State() *meta.State
	Watch(ctx context.Context, after uint64) (*meta.State, error)
	Reconfigure(ctx context.Context, r meta.Reconfigure) error
	TakeOver(ctx context.Context, moves ...meta.Move) error
}

// Options of a Replicator. Zero values mean the defaults.
type Options struct {
	Protocol replication.Options
	Logger   *slog.Logger // nil: slog.Default
	// Bulk is a stream of BulkProtocol, which the Replicator then owns. Without it, small writes
	// share a connection with large ones.
	Bulk *link.Stream
	// Streams is how many connections of each protocol the node dials to each other node. Nodes
	// need not agree on it. The default is one for every four cores, up to 16.
	Streams int
}

// A stream can keep a core busy at each end, and a node has at least two peers.
const (
	coresPerStream = 4
	maxStreams     = 16
)

// What takes time is counted in beats, of which there are ten in replication.Options.AskAgain (1 s).
const (
	pingBeats   = 10  // a connection says something
	silentBeats = 100 // one that has not been read from for so long ends: the other node is gone, or this one has no room for its records
)

// Back-off of who dials a node.
const (
	minPause = 20 * time.Millisecond
	maxPause = 2 * time.Second
)

// maxMoves is how many volumes are handed over at a time, so that none of them waits for the others.
const maxMoves = 32

// Replicator replicates the volumes of one node. Its methods may be called concurrently.
type Replicator struct {
	self    uuid.UUID
	cluster Cluster
	stream  *link.Stream
	opt     Options
	log     *slog.Logger

	ctx     context.Context
	cancel  context.CancelFunc
	done    sync.WaitGroup
	kick    chan struct{}                // something has changed: look at all volumes now
	news    chan struct{}                // the cluster's state has changed, or a volume was opened
	numbers atomic.Uint64                // of connections
	headers atomic.Pointer[headerClient] // nil without ShareHeaders

	warmth atomic.Pointer[map[uuid.UUID]warmth] // as of the last round of KeepWarm
	view   atomic.Pointer[view]                 // nil until the node's first lease

	stopping atomic.Bool // StopServing was called
	leaving  atomic.Bool // AwaitEnds was called

	proposals proposals
	awake     awake

	mu      sync.RWMutex // guards all below
	volumes map[uuid.UUID]*Volume
	opened  []*Volume // since the last round
	conns   map[*conn]struct{}
	closed  bool
}

// New starts a Replicator. It owns the stream, of Protocol, from then on.
func New(c Cluster, s *link.Stream, opt Options) *Replicator {
	if opt.Protocol.AskAgain == 0 {
		opt.Protocol.AskAgain = time.Second
	}
	if opt.Streams <= 0 {
		opt.Streams = min(max(1, runtime.GOMAXPROCS(0)/coresPerStream), maxStreams)
	}
	if opt.Logger == nil {
		opt.Logger = slog.Default()
	}
	r := &Replicator{
		self: c.ID(), cluster: c, stream: s, opt: opt, log: opt.Logger, kick: make(chan struct{}, 1), news: make(chan struct{}, 1),
		volumes: make(map[uuid.UUID]*Volume), conns: make(map[*conn]struct{}),
	}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	r.proposals.ready = make(chan struct{}, 1)
	if c, ok := c.(batcher); ok {
		r.done.Go(func() { r.sendBatches(c) })
	}
	r.done.Go(r.run)
	r.done.Go(r.watch)
	r.serve(s, func(l net.Conn) { newConn(r, l.(*link.Conn), false).run(func() {}) })
	if opt.Bulk != nil {
		r.serve(opt.Bulk, r.serveBulk)
	}
	return r
}

// serve calls handle for each connection of a stream, and closes the stream when the Replicator stops.
func (r *Replicator) serve(s *link.Stream, handle func(net.Conn)) {
	r.done.Go(func() {
		for {
			c, err := s.Accept()
			if err != nil {
				return
			}
			r.done.Go(func() { handle(c) })
		}
	})
	r.done.Go(func() {
		<-r.ctx.Done()
		s.Close() // and its connections
	})
}

// Close is Stop, and waits for what is under way: that may be the journal's disk, which a connection commits to. It is idempotent.
func (r *Replicator) Close() error {
	err := r.Stop()
	r.done.Wait()
	return err
}

// Stop closes all volumes and ends the connections. It is idempotent, and Close follows.
func (r *Replicator) Stop() error {
	r.mu.Lock()
	r.closed = true
	all := slices.Collect(maps.Values(r.volumes))
	r.mu.Unlock()
	r.cancel()
	err := r.stream.Close()
	for _, v := range all {
		v.Close()
	}
	return err
}

// Open takes a volume in charge, of which the node holds that much. It calls nothing of the replica but JournalIncarnation; soon afterwards, perhaps before it returns, another goroutine does.
func (r *Replicator) Open(id uuid.UUID, replica Replica, held cache.Held) *Volume {
	v := newVolume(r, id, replica, held)
	if v.node != nil {
		v.node.Restarted()
		v.node.RecallCommitPoint(replication.LSN(held.CommitPoint))
	}
	r.mu.Lock()
	if v.closed = r.closed; !v.closed {
		r.volumes[id], r.opened = v, append(r.opened, v)
	}
	r.mu.Unlock()
	signal(r.news)
	return v
}

func (r *Replicator) volume(id uuid.UUID) *Volume {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.volumes[id]
}

// wake has all volumes looked at.
func (r *Replicator) wake() { signal(r.kick) }

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// ask has the owners of a volume say Hello: what they have said before it was open here was lost.
func (r *Replicator) ask(v *Volume) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for c := range r.conns {
		if !c.owner && !c.isBulk {
			(&lane{volume: v, conn: c}).post(&replication.Message{Kind: again}, true)
		}
	}
}

// watch tells of each new state of the cluster.
func (r *Replicator) watch() {
	for index := uint64(0); ; signal(r.news) {
		s, err := r.cluster.Watch(r.ctx, index)
		if err != nil {
			return // the cluster's part of this node has ended, or this one
		}
		index = s.Index
	}
}

// peer is one stream to another node, for which this one keeps a connection.
type peer struct {
	id     uuid.UUID
	stream int
	conn   atomic.Pointer[conn] // nil while there is none
	gone   atomic.Bool          // its machine says that nobody listens there
	end    context.CancelFunc
}

// reach has the streams kept to every other node.
func (r *Replicator) reach(x *round) {
	for _, n := range x.state.Nodes {
		known, gone := false, n.State == meta.Gone
		for _, p := range x.peers {
			if p.id == n.ID {
				if known = true; gone { // for ever
					p.end()
				}
			}
		}
		if known || gone || n.ID == r.self {
			continue
		}
		for stream := range r.opt.Streams {
			ctx, end := context.WithCancel(r.ctx)
			p := &peer{id: n.ID, stream: stream, end: end}
			x.peers = append(x.peers, p)
			r.done.Go(func() { r.keep(ctx, p) })
		}
	}
}

// streamOf returns the stream of a volume. It must not change while the Replicator runs, because a
// replica ignores a volume's messages on all but the newest connection that has carried any.
func streamOf(volume uuid.UUID, streams int) int {
	return int(crc32.ChecksumIEEE(volume[:]) % uint32(max(1, streams)))
}

// keep dials a node for as long as ctx lasts.
func (r *Replicator) keep(ctx context.Context, p *peer) {
	for retry := backoff.New(minPause, maxPause); ctx.Err() == nil; {
		began := time.Now()
		if l, err := r.stream.Dial(ctx, p.id); err == nil {
			c := newConn(r, l, true)
			end := context.AfterFunc(ctx, func() { c.end(net.ErrClosed) })
			c.run(func() {
				p.gone.Store(false)
				p.conn.Store(c)
				if r.opt.Bulk != nil {
					r.done.Go(c.keepBulk)
				}
				r.wake()
			})
			end()
			p.conn.Store(nil)
			r.wake()
		} else if ctx.Err() == nil {
			if errors.Is(err, syscall.ECONNREFUSED) && !p.gone.Swap(true) {
				r.wake()
			}
			r.log.Debug("peer unreachable", "peer", p.id, "err", err)
		}
		if time.Since(began) > maxPause {
			retry.Reset()
		}
		_ = retry.Wait(ctx) // the loop checks ctx
	}
}
