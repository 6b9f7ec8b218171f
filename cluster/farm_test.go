package cluster

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/internal/network/simnet"
)

const heartbeat = 150 * time.Millisecond

// patience is how long a test may take, in simulated time.
const patience = 5 * time.Minute

// inSimulatedTime runs a test in simulated time, where a slow machine cannot end a lease or a leader's term.
func inSimulatedTime(t *testing.T, test func(t *testing.T)) {
	t.Parallel()
	synctest.Test(t, test)
}

// farm is a set of nodes that talk TLS on a simulated network. It needs inSimulatedTime.
type farm struct {
	*testing.T
	ctx   context.Context
	dir   string
	hosts [256]*simnet.Interface
	nodes []*node
	log   *safeBuffer
	dials atomic.Int64

	mu  sync.Mutex      // guards cut, and adding to nodes
	cut map[[2]int]bool // from, to: nothing gets through
}

type node struct {
	f      *farm
	n      int
	opt    Options
	member *Member
	disk   *testDisk
	// stalled is for how long the journal has not answered.
	stalled atomic.Int64
	// onReply, if set, runs before the node sees what arrived on a connection that it dialled.
	onReply atomic.Pointer[func()]
}

// safeBuffer is a log that can be read while it is written.
type safeBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *safeBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(b)
}

func (l *safeBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

func newFarm(t *testing.T) *farm {
	synctest.Wait() // panics outside simulated time
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	f := &farm{T: t, ctx: ctx, dir: t.TempDir(), cut: make(map[[2]int]bool), log: new(safeBuffer)}
	lan := simnet.New(t)
	for i := range f.hosts {
		f.hosts[i] = lan.NewInterface()
	}
	t.Cleanup(func() {
		for _, n := range f.nodes {
			n.stop()
		}
		cancel()
		time.Sleep(time.Minute) // Raft's goroutines may outlive their member until a timeout
		if t.Failed() {
			t.Log(f.log)
		}
	})
	return f
}

// add makes a machine that is no member of anything yet.
func (f *farm) add() *node {
	n := &node{f: f, n: len(f.nodes)}
	n.opt = Options{
		Dir: filepath.Join(f.dir, fmt.Sprint(n.n)), Listen: f.address(n.n), Journal: uuid.New(), Zone: fmt.Sprint("z", n.n),
		Heartbeat: heartbeat, Lease: 8 * heartbeat, StallAfter: 4 * heartbeat, snapshots: 16, dial: n.dial,
		Logger:  slog.New(slog.NewTextHandler(f.log, &slog.HandlerOptions{Level: slog.LevelDebug})).With("n", n.n),
		Stalled: func() time.Duration { return time.Duration(n.stalled.Load()) },
		disk: func(s store) store {
			n.disk = &testDisk{store: s, f: f}
			return n.disk
		},
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.nodes = append(f.nodes, n)
	return n
}

func (f *farm) address(n int) string { return f.hosts[n].Address(simnet.ClusterPort) }

// founded returns a farm with a cluster of so many nodes that are up and, as far as they should, vote.
func founded(t *testing.T, nodes int) *farm {
	f := newFarm(t)
	first := f.add()
	f.must(Init(first.opt, uuid.Nil))
	first.start()
	for range nodes - 1 {
		f.add().join(first)
	}
	f.settled(f.nodes...)
	return f
}

func (f *farm) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

// until waits for something to become true.
func (f *farm) until(what string, ok func() bool) {
	f.Helper()
	for !ok() {
		select {
		case <-f.ctx.Done():
			f.Fatalf("in vain: %s", what)
		case <-time.After(heartbeat / 10):
		}
	}
}

// agreed has a change made that the cluster refuses while a node has no lease, or another one is about to take over.
func (f *farm) agreed(what string, change func() error) {
	f.Helper()
	f.until(what, func() bool {
		err := change()
		if !errors.Is(err, meta.ErrRefused) && !errors.Is(err, meta.ErrConflict) {
			f.must(err)
		}
		return err == nil
	})
}

// owner returns the node that owns a volume in this configuration.
func (f *farm) owner(c *meta.Configuration) *node {
	return f.nodes[slices.IndexFunc(f.nodes, func(n *node) bool { return n.member.ID() == c.Owner })]
}

// settled waits until these nodes, and no others, are up, and an odd number of them votes.
func (f *farm) settled(nodes ...*node) {
	f.Helper()
	votes := min(len(nodes), maxVoters)
	votes -= 1 - votes%2
	f.until(fmt.Sprintf("%d nodes, %d votes", len(nodes), votes), func() bool {
		for _, n := range nodes {
			e, got := n.member.engine.Load(), 0
			if e == nil {
				return false
			}
			servers := e.raft.GetConfiguration().Configuration().Servers
			for _, s := range servers {
				if s.Suffrage == raft.Voter {
					got++
				}
			}
			if got != votes || len(servers) != len(nodes) {
				return false
			}
			if x := n.member.State().Node(n.member.ID()); x == nil || x.State != meta.Up || !n.member.lease.Load().Holds(time.Now()) {
				return false
			}
		}
		return true
	})
}

func (n *node) start() {
	n.f.Helper()
	var err error
	n.member, err = Open(n.opt)
	n.f.must(err)
}

func (n *node) stop() {
	if n.member != nil {
		if err := n.member.Close(); err != nil {
			n.f.Error(err)
		}
	}
}

func (n *node) restart() { n.f.Helper(); n.stop(); n.start() }

// join lets a machine into the cluster of another one, and starts it.
func (n *node) join(at *node) {
	n.f.Helper()
	token, err := at.member.NewToken(n.f.ctx, time.Hour, false)
	n.f.must(err)
	n.f.admit(n.opt, token)
	n.start()
}

// apply has a node ask to join, and returns what was decided. It retries while there is no leader.
func (f *farm) apply(o Options, node uuid.UUID, token string) (err error) {
	f.Helper()
	f.until("a leader that decides who joins", func() bool {
		err = Join(f.ctx, o, node, token)
		return !errors.Is(err, ErrUnavailable)
	})
	return err
}

// admit has a node join.
func (f *farm) admit(o Options, token string) {
	f.Helper()
	f.must(f.apply(o, uuid.Nil, token))
}

// raft returns the node's Raft. There is none for a moment when the disk has not answered for too long.
func (n *node) raft() *raft.Raft {
	n.f.Helper()
	var e *engine
	n.f.until("Raft runs", func() bool { e = n.member.engine.Load(); return e != nil })
	return e.raft
}

// leader waits for one of the nodes to be the leader, in the eyes of all of them.
func (f *farm) leader(nodes ...*node) *node {
	f.Helper()
	var leader *node
	f.until("a leader", func() bool {
		id, ok := nodes[0].member.leader()
		leader = nil
		for _, n := range nodes {
			if other, known := n.member.leader(); !ok || !known || other != id {
				return false
			}
			if n.member.ID() == id {
				leader = n
			}
		}
		return leader != nil
	})
	return leader
}

func without(nodes []*node, n *node) []*node {
	return slices.DeleteFunc(slices.Clone(nodes), func(x *node) bool { return x == n })
}

// isolate cuts a node off from all others, or connects it again. Nobody is told: what is sent is lost.
func (n *node) isolate(cut bool) {
	n.f.mu.Lock()
	defer n.f.mu.Unlock()
	for _, other := range n.f.nodes {
		n.f.cut[[2]int{n.n, other.n}], n.f.cut[[2]int{other.n, n.n}] = cut && other != n, cut && other != n
	}
}

// wire is a connection that may be cut without a word.
type wire struct {
	net.Conn
	cut     func() bool
	onReply *atomic.Pointer[func()]
}

func (w wire) Read(b []byte) (int, error) {
	for {
		if n, err := w.Conn.Read(b); err != nil || !w.cut() {
			if hook := w.onReply.Load(); hook != nil && err == nil {
				(*hook)()
			}
			return n, err
		}
	}
}

func (w wire) Write(b []byte) (int, error) {
	if w.cut() {
		return len(b), nil
	}
	return w.Conn.Write(b)
}

func (n *node) dial(ctx context.Context, network, address string) (net.Conn, error) {
	n.f.mu.Lock()
	to := slices.IndexFunc(n.f.nodes, func(x *node) bool { return x.opt.Listen == address })
	n.f.mu.Unlock()
	cut := func() bool {
		n.f.mu.Lock()
		defer n.f.mu.Unlock()
		return n.f.cut[[2]int{n.n, to}]
	}
	if cut() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	n.f.dials.Add(1)
	c, err := n.f.hosts[n.n].DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return wire{c, cut, &n.onReply}, nil
}

// testDisk is a store whose writes can be held up or fail.
type testDisk struct {
	store
	f       *farm
	delay   atomic.Int64 // added to each write
	appends atomic.Int64
	mu      sync.Mutex
	// guarded by mu
	hold chan struct{}
	err  error
}

func (d *testDisk) write() error {
	time.Sleep(3*time.Millisecond + time.Duration(d.delay.Load())) // otherwise a busy writer would stop simulated time
	d.mu.Lock()
	hold, err := d.hold, d.err
	d.mu.Unlock()
	if hold != nil {
		<-hold
	}
	return err
}

func (d *testDisk) stall() (release func()) {
	hold := make(chan struct{})
	d.mu.Lock()
	defer d.mu.Unlock()
	d.hold = hold
	return sync.OnceFunc(func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.hold = nil
		close(hold)
	})
}

func (d *testDisk) fail() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.err = errors.New("input/output error")
}

func (d *testDisk) StoreLogs(l []*raft.Log) error {
	if err := d.write(); err != nil {
		return err
	}
	d.appends.Add(1)
	return d.store.StoreLogs(l)
}

func (d *testDisk) SetUint64(key []byte, value uint64) error {
	if err := d.write(); err != nil {
		return err
	}
	return d.store.SetUint64(key, value)
}

// set changes a setting.
func (n *node) set(name, value string) error {
	return n.member.Update(n.f.ctx, func(s *meta.State) error {
		meta.Put(&s.Settings, &meta.Setting{Name: name, Value: value})
		return nil
	})
}

// volume makes a volume that is in sync on all of these nodes, the first of which owns it.
func (f *farm) volume(name string, nodes ...*node) uuid.UUID {
	f.Helper()
	v := &meta.Volume{ID: uuid.New(), Name: name, Policy: cache.DefaultPolicy, FirstEpoch: 1}
	for _, n := range nodes {
		v.Placement = append(v.Placement, n.member.ID())
	}
	owner := nodes[0].member
	f.agreed("a node with a lease begins a volume", func() error {
		return owner.Update(f.ctx, func(s *meta.State) error { meta.Put(&s.Volumes, v); return nil })
	})
	c := owner.State().Configuration(v.ID)
	r := meta.Reconfigure{Volume: v.ID, Version: c.Version, InSync: slices.Clone(c.InSync)}
	for _, n := range nodes[1:] {
		r.InSync = append(r.InSync, meta.Member{Node: n.member.ID(), Incarnation: n.opt.Journal})
	}
	f.agreed("nodes with leases are in sync", func() error { return owner.Reconfigure(f.ctx, r) })
	return v.ID
}

// takenOver waits until one of the nodes serves a volume that another one has served first.
func (f *farm) takenOver(v uuid.UUID, nodes []*node) {
	f.Helper()
	f.until("another node serves the volume", func() bool {
		return slices.ContainsFunc(nodes, func(n *node) bool {
			c := n.member.State().Configuration(v)
			return c != nil && c.Epoch > 1 && n.member.Serves(v, c.Epoch)
		})
	})
}

func readDir(t *testing.T, dir string) (all []byte) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := os.ReadFile(path)
		all = append(all, text...)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func base64Of(b []byte) []byte { return []byte(base64.StdEncoding.EncodeToString(b)) }
