package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/isergate/isergate/cluster/link"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/raftlog"
)

// store is what Raft keeps on disk.
type store interface {
	raft.LogStore
	raft.StableStore
	IsMonotonic() bool
	WaitForRoom(context.Context)
	Full() error
	Close() error
}

// serverDir is where the log and the snapshots of a server are.
func serverDir(dir string, server uuid.UUID) string { return filepath.Join(dir, server.String()) }

func logPath(dir string, server uuid.UUID) string {
	return filepath.Join(serverDir(dir, server), "log")
}

func openStore(o Options, server uuid.UUID) (store, error) {
	s, err := raftlog.Open(logPath(o.Dir, server))
	if err != nil {
		return nil, fmt.Errorf("%w; to rejoin, see \"isergate cluster leave\"", err)
	}
	if o.disk != nil {
		return o.disk(s), nil
	}
	return s, nil
}

// engine is one life of Raft. When its disk stalls, or it cannot go on otherwise, it ends, and another one begins from what is on disk.
type engine struct {
	m      *Member
	raft   *raft.Raft
	stream *link.Stream
	disk   *disk
	ends   chan ending // has the first reason to end

	machine  *meta.Machine // used by the goroutine that applies the log
	restored uint64        // index of the snapshot that was taken in last
	halted   error         // why the log is not applied
	running  atomic.Bool   // Raft has started

	committed  atomic.Pointer[committedServers]
	confirmed  confirmations
	transfers  transfers
	renewals   gathering
	announcing sync.Map    // for each follower, a channel that is full while an announcement is in flight
	yielding   atomic.Bool // see yieldWhileSlow

	ctx    context.Context
	cancel context.CancelFunc
}

// ending is why an engine has to end.
type ending struct {
	health Health // Stalled: another one may begin
	err    error
}

// end makes the engine end. Nothing leaves this node by Raft when it returns.
func (e *engine) end(health Health, err error) {
	e.stream.Close()
	select {
	case e.ends <- ending{health, err}:
	default:
	}
}

// config returns Raft's.
func (o *Options) config(server uuid.UUID) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(server.String())
	c.HeartbeatTimeout, c.ElectionTimeout = o.Heartbeat, o.Heartbeat
	c.LeaderLeaseTimeout = o.Heartbeat - 1 // the most that Raft allows beside timeElections
	c.SnapshotThreshold, c.TrailingLogs, c.SnapshotInterval = o.snapshots, 2*o.snapshots, 10*o.Heartbeat
	c.CommitTimeout = cmp.Or(o.commitTimeout, c.CommitTimeout)
	c.BatchApplyCh = true // see rounds
	c.ShutdownOnRemove = false
	c.NoLegacyTelemetry = true
	c.Logger = raftLogger(o.Logger)
	return c
}

// raftTimeout bounds one of Raft's requests.
func (o *Options) raftTimeout() time.Duration { return 10 * o.Heartbeat }

func snapshots(o *Options, server uuid.UUID) (*raft.FileSnapshotStore, error) {
	s, err := raft.NewFileSnapshotStoreWithLogger(serverDir(o.Dir, server), 2, raftLogger(o.Logger))
	if err != nil {
		return nil, fmt.Errorf("cluster: snapshots: %w", err)
	}
	return s, nil
}

// start begins a life of Raft.
func (m *Member) start(s store) (*engine, error) {
	server := m.identity().Server
	snaps, err := snapshots(&m.opt, server)
	if err != nil {
		return nil, err
	}
	s.WaitForRoom(m.life)
	e := &engine{m: m, ends: make(chan ending, 1), machine: meta.NewMachine()}
	e.disk = &disk{store: s, meter: &m.pace.log, fail: func(err error) { e.end(Failed, err) }, emptied: e.emptied}
	if e.stream, err = m.endpoint.Open(m.protocol("raft")); err != nil {
		return nil, err
	}
	e.stream.UseSegments(link.SmallSegments)
	transport := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: layer{e.stream, m.node, make(chan struct{}), m.Pace}, MaxPool: 3, MaxRPCsInFlight: 1, Timeout: m.opt.raftTimeout(), Logger: raftLogger(m.opt.Logger),
	})
	votes := abstainer{announcer{transport, e}, make(chan raft.RPC)}
	if e.raft, err = newRaft(m.opt.config(server), e, e.disk, watchedSnapshots{snaps, m}, votes); err != nil {
		transport.Close()
		return nil, fmt.Errorf("cluster: %s: %w; to rejoin, see \"isergate cluster leave\"", serverDir(m.opt.Dir, server), errors.Join(err, e.halted))
	}
	e.running.Store(true)
	e.ctx, e.cancel = context.WithCancel(m.life)
	m.done.Go(func() { votes.filter(e.ctx) })
	m.done.Go(e.watch)
	m.done.Go(e.timeElections)
	m.done.Go(e.lead)
	m.done.Go(e.yieldWhileSlow)
	return e, nil
}

// newRaft starts Raft. It panics over a log that does not go on where the snapshot ends.
func newRaft(c *raft.Config, f raft.FSM, d *disk, snaps raft.SnapshotStore, t raft.Transport) (r *raft.Raft, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("the log and the snapshots are inconsistent: %v", p)
		}
	}()
	return raft.NewRaft(c, f, d, d, snaps, t)
}

// stop ends the engine. It returns when its disk has.
func (e *engine) stop() {
	e.stream.Close()
	e.cancel()
	_ = e.raft.Shutdown().Error()
}

// stopUntil is stop, but when the member ends too it reports false after some seconds.
func (e *engine) stopUntil(life context.Context) bool {
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		e.stop()
	}()
	select {
	case <-stopped:
		return true
	case <-life.Done():
	}
	select {
	case <-stopped:
		return true
	case <-time.After(10 * time.Second):
		return false
	}
}

// await waits for something that Raft was asked to do, and which it may forget when it ends.
func await(ctx context.Context, ask func() raft.Future) error {
	done, abandoned := make(chan error, 1), make(chan struct{})
	defer close(abandoned)
	go func() { done <- interruptible(ask(), abandoned).Error() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// interruptible makes f.Error return when stop is closed. Raft never answers the requests that are
// queued when it shuts down. Its futures have an exported field for this, but their types are unexported.
func interruptible(f raft.Future, stop chan struct{}) raft.Future {
	if field := reflect.Indirect(reflect.ValueOf(f)).FieldByName("ShutdownCh"); field.CanSet() {
		field.Set(reflect.ValueOf(stop))
	}
	return f
}

// layer is a stream as Raft sees it. Raft's addresses are identities of nodes.
type layer struct {
	*link.Stream
	node  uuid.UUID
	ended chan struct{} // closed by Raft; we may have ended the stream before
	pace  func() Pace
}

// Accept implements net.Listener. Raft would ask again and again, and log it, if it heard of an end that was not its own.
func (l layer) Accept() (net.Conn, error) {
	c, err := l.Stream.Accept()
	if err != nil {
		<-l.ended
	}
	return c, err
}

// Close implements net.Listener. Raft calls it once.
func (l layer) Close() error {
	close(l.ended)
	return l.Stream.Close()
}

type address uuid.UUID

func (address) Network() string  { return "isergate" }
func (a address) String() string { return uuid.UUID(a).String() }

func (l layer) Addr() net.Addr { return address(l.node) }

func (l layer) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	node, err := uuid.Parse(string(to))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	c, err := l.Stream.Dial(ctx, node)
	if err != nil {
		return nil, err
	}
	return pacedConn{c, l.pace}, nil
}

// pacedConn gives Raft's requests more time while disks are slow. Raft's own timeout is fixed.
type pacedConn struct {
	net.Conn
	pace func() Pace
}

// SetDeadline implements net.Conn.
func (c pacedConn) SetDeadline(t time.Time) error {
	if !t.IsZero() {
		t = time.Now().Add(c.pace().Commit(time.Until(t)))
	}
	return c.Conn.SetDeadline(t)
}

// Apply implements raft.FSM.
func (e *engine) Apply(l *raft.Log) any {
	if e.halted == nil {
		out, err := e.machine.Apply(l.Index, l.Term, l.Data)
		if err == nil {
			e.m.publish(e.machine.State())
			return out
		}
		e.halted = err // what comes next would meet another state than on the other nodes
	}
	e.end(Failed, e.halted)
	return e.halted
}

// StoreConfiguration implements raft.ConfigurationStore: so the state's index passes entries that are no commands.
func (e *engine) StoreConfiguration(index uint64, c raft.Configuration) {
	if e.halted == nil {
		e.committed.Store(&committedServers{index, c.Servers})
		e.machine.Pass(index)
		e.m.publish(e.machine.State())
	}
}

// Snapshot implements raft.FSM.
func (e *engine) Snapshot() (raft.FSMSnapshot, error) {
	return snapshot{e.machine.Snapshot()}, e.halted
}

// Restore implements raft.FSM.
func (e *engine) Restore(r io.ReadCloser) error {
	defer r.Close()
	m, err := meta.Restore(r)
	if err != nil {
		if e.halted = err; e.running.Load() { // before that Raft tries the snapshot before this one
			e.end(Failed, err)
		}
		return err
	}
	e.machine, e.halted, e.restored = m, nil, m.State().Index
	e.committed.Store(&committedServers{index: e.restored})
	e.disk.forget() // what the snapshot holds may not be what was in the log
	e.m.publish(m.State())
	return nil
}

// emptied is called when Raft has deleted its whole log, because it has installed a snapshot. If the log went on behind that, what followed was not the others'. Raft
// still remembers where it ended, refuses what comes after the snapshot, and would be sent the snapshot for ever (hashicorp/raft issue 697).
func (e *engine) emptied(last uint64) {
	if last > e.restored {
		e.end(Stalled, fmt.Errorf("entries up to %d were replaced by a snapshot up to %d: restarting Raft", last, e.restored))
	}
}
