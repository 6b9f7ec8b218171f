package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"golang.org/x/time/rate"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/cluster/identity"
	"github.com/isergate/isergate/cluster/link"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/internal/network"
	"github.com/isergate/isergate/objectstore/backoff"
)

// Errors of a Member, besides those of package meta.
var (
	// ErrUnavailable: no leader could be asked in time. Nothing was done.
	ErrUnavailable = errors.New("cluster: no leader is reachable")
	// ErrUncertain: it was not learned in time whether the change was made. The state tells, later.
	ErrUncertain = errors.New("cluster: the outcome is not known")
	// ErrNoMember: the directory is not, or not any more, that of a member.
	ErrNoMember = errors.New("cluster: not a member of a cluster")
)

// Member is this node as a part of its cluster. Its methods may be called concurrently.
type Member struct {
	opt      Options
	node     uuid.UUID
	group    uuid.UUID
	endpoint *link.Endpoint
	calls    *link.Stream // to other members
	caller

	life    context.Context // ends with Close
	cancel  context.CancelFunc
	done    sync.WaitGroup
	once    sync.Once
	stuck   atomic.Bool // the disk did not let Raft end
	refused atomic.Bool // all others that answer refuse this node

	process    string          // random; tells this process from another one with the node's certificate
	atStart    *Remains        // the local log when the member was opened; nil if it was unreadable
	confirmed  atomic.Bool     // the process may act as its node: see confirmIdentity
	copied     context.Context // ends with ErrCopy when the process turns out to be a copy
	markCopied context.CancelCauseFunc
	moveLog    rate.Sometimes
	slowLog    rate.Sometimes
	logCheck   logCheck
	pace       paceTracker
	extensions extensions
	silent     atomic.Pointer[silentSet]
	inTouch    atomic.Bool // a majority was heard, as of the detector's last tick
	notifying  sync.Map    // has the peers that owe an answer to notify
	rounds     rounds
	lock       []byte // see lockName; nil if it is unknown

	withdrawals sync.Map               // when each peer last said that its Raft has failed
	snapshotErr atomic.Pointer[error]  // see SnapshotError
	logged      []*meta.Authority      // the authorities in the local log when the member was opened
	expiry      atomic.Int64           // of the certificate in use, in Unix seconds
	unreachable atomic.Pointer[string] // see Status.Unreachable; nil while a leader is known
	deadlock    atomic.Pointer[error]  // see noteDeadlock

	asking      fair.Mutex // held by askAround; guards what follows
	peersLogged time.Time  // when unreachable was last logged
	hints       []string   // addresses at which other nodes dial their peers

	published atomic.Pointer[published]
	lease     atomic.Pointer[Lease]
	tolerated atomic.Pointer[Lease]         // how long a leader that hears this node waits for its next renewal
	margin    atomic.Pointer[time.Duration] // see LeastMargin
	engine    atomic.Pointer[engine]        // nil while Raft does not run
	trouble   atomic.Pointer[trouble]
	renew     chan struct{} // asks for a renewal of the lease now
	resign    chan struct{} // asks for its end
	resigned  chan struct{} // closed when it has ended so
	joins     chan struct{} // taken by each application that is under way
	joinLog   rate.Sometimes
	setups    sync.Map // a SetupFunc by the ID of its token
	reporting reporting
	faults    atomic.Pointer[faultFinder] // nil without WatchNeeds

	leasing  sync.Mutex // held while lease is replaced
	lapses   lapses
	changing fair.Mutex // held while a new identity is derived and saved
	using    sync.Mutex // held by useIdentity

	mu    sync.Mutex // guards what follows
	id    *identity.Identity
	moves map[uuid.UUID]move
}

// published is a state, and how to learn of the next one.
type published struct {
	state *meta.State
	next  chan struct{} // closed when there is a newer one
}

// trouble is why Raft does not run.
type trouble struct {
	health Health
	err    error
}

// Open starts the member in a directory that Init, Join or Recover has prepared. It returns at once: the cluster may not be reachable yet. It refuses a directory
// that is empty, and one that has lost its log (ErrNoMember).
func Open(o Options) (*Member, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	o.ensureDefaults()
	id, err := load(o.Dir)
	if err != nil {
		return nil, err
	}
	shown, err := credentials(&o, id)
	if err != nil {
		return nil, err
	}
	m := &Member{opt: o, node: id.Node, group: id.Group, id: id, renew: make(chan struct{}, 1), resign: make(chan struct{}, 1), resigned: make(chan struct{}), joins: make(chan struct{}, maxJoins), joinLog: rate.Sometimes{First: 10, Interval: 10 * time.Second}}
	m.opt.Logger = o.Logger.With("node", id.Node)
	m.life, m.cancel = context.WithCancel(context.Background())
	m.process, m.moves, m.moveLog.Interval = uuid.NewString(), map[uuid.UUID]move{}, time.Minute
	m.copied, m.markCopied = context.WithCancelCause(context.Background())
	m.published.Store(&published{new(meta.State), make(chan struct{})})
	m.lease.Store(new(Lease))
	m.tolerated.Store(new(Lease))
	m.silent.Store(&silentSet{changed: make(chan struct{})})
	m.slowLog.Interval = 10 * time.Minute
	m.pace.peers, m.extensions.promised = map[uuid.UUID]peerPace{}, map[uuid.UUID]time.Time{}
	m.logCheck.asked, m.logCheck.ends = make(chan struct{}), map[uuid.UUID]logEnd{}
	socket, err := network.Listen(o.Listen)
	if err != nil {
		m.cancel()
		return nil, fmt.Errorf("cluster: %w", err)
	}
	m.endpoint = link.Listen(socket, shown, m.opt.Logger, o.dial)
	m.expiry.Store(shown.Certificate.Leaf.NotAfter.Unix())
	m.atStart, _ = Inspect(o.Dir) // opening the log reports damage below
	m.prepareCertificate()
	err = m.listen()
	var e *engine
	var store store
	if err == nil {
		store, err = openStore(o, id.Server)
	}
	if err == nil {
		m.forgetHolder() // from now on, the log may receive the renewals of another process
		if lock, err := lockName(o.Dir, id.Server); err == nil {
			m.lock = lock
		}
	}
	if err == nil && !m.mayBeCopy() {
		if e, err = m.start(store); err != nil {
			store.Close()
		}
	}
	if err != nil {
		m.cancel()
		m.endpoint.Close()
		return nil, err
	}
	m.done.Go(func() { m.supervise(e, store) })
	m.done.Go(m.checkLog)
	m.done.Go(m.keepPace)
	m.done.Go(m.keepLease)
	m.done.Go(m.keepReporting)
	m.done.Go(m.keepCredentials)
	m.done.Go(m.finishReplacements)
	return m, nil
}

// supervise runs one engine after the other. If e is nil, the first one waits for confirmIdentity.
func (m *Member) supervise(e *engine, s store) {
	defer func() {
		if !m.stuck.Load() {
			s.Close()
		}
	}()
	if e == nil {
		if !m.confirmIdentity() {
			return
		}
		if e = m.resume(s); e == nil {
			return
		}
	}
	m.confirmed.Store(true)
	for {
		m.engine.Store(e)
		var end ending
		select {
		case <-m.life.Done():
		case <-m.copied.Done():
			end.health = Failed
		case end = <-e.ends:
			m.trouble.Store(&trouble{end.health, end.err})
			m.opt.Logger.Error("this node stopped participating in the cluster", "state", end.health, "err", end.err)
		}
		m.engine.Store(nil)
		if end.health == Failed && end.err != nil { // a copy must not speak for the node
			m.done.Go(m.withdraw)
		}
		if !e.stopUntil(m.life) {
			m.stuck.Store(true)
			return
		}
		if end.health == Failed {
			<-m.life.Done()
		}
		select {
		case <-m.life.Done():
			return
		case <-time.After(m.opt.Heartbeat): // a disk that stalls again and again is no voter
		}
		if e = m.resume(s); e == nil {
			return
		}
		m.opt.Logger.Info("this node resumed participating in the cluster")
	}
}

// resume starts an engine. If that fails, it returns nil once the member is closed.
func (m *Member) resume(s store) *engine {
	e, err := m.start(s)
	for vfs.IsFull(err) { // Raft creates a file at each start
		m.trouble.Store(&trouble{Stalled, err})
		if backoff.Sleep(m.life, m.opt.Heartbeat) != nil {
			return nil
		}
		e, err = m.start(s)
	}
	if err != nil {
		m.trouble.Store(&trouble{Failed, err})
		m.opt.Logger.Error("this node stopped participating in the cluster", "state", Failed, "err", err)
		m.withdraw()
		return nil
	}
	m.trouble.Store(nil)
	return e
}

// Close ends the member. Others go on; the lease ends by itself, unless Resign has ended it. It waits for a write of the log that is under way, but not for long, and is idempotent.
func (m *Member) Close() error {
	m.once.Do(func() {
		m.cancel()
		m.client.CloseIdleConnections()
		m.endpoint.Close()
	})
	m.done.Wait()
	if m.stuck.Load() {
		return errors.New("cluster: cannot close the Raft log: its disk is unresponsive")
	}
	return nil
}

// ID is the identity of this node.
func (m *Member) ID() uuid.UUID { return m.node }

// State returns the state as this node knows it, perhaps an older one than others have. It never goes back.
func (m *Member) State() *meta.State { return m.published.Load().state }

// Watch returns the first state that it finds behind an entry of the log, State().Index for example. States in between may be left out.
func (m *Member) Watch(ctx context.Context, after uint64) (*meta.State, error) {
	for {
		p := m.published.Load()
		if p.state.Index > after {
			return p.state, nil
		}
		select {
		case <-p.next:
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-m.life.Done():
			return nil, net.ErrClosed
		}
	}
}

// publish shows a state to readers. Only the goroutine that applies the log calls it.
func (m *Member) publish(s *meta.State) {
	if p := m.published.Load(); s.Index > p.state.Index {
		m.published.Store(&published{s, make(chan struct{})})
		close(p.next)
	}
}

// Stream begins to speak a protocol with other members: data, for example. Both ends know which node the other one is.
func (m *Member) Stream(protocol string) (*link.Stream, error) {
	return m.endpoint.Open(m.protocol(protocol))
}

// protocol names a protocol within the group: members of another one do not understand it.
func (m *Member) protocol(name string) string { return protocolName(m.group, name) }

func protocolName(group uuid.UUID, name string) string {
	return "isergate-" + name + "/" + group.String()
}

// Seal encrypts a secret for one place in the state, such as a target's ACL entry, so that it can stand there. Equal secrets in one place are sealed alike.
func (m *Member) Seal(place string, plain []byte) ([]byte, error) {
	return m.identity().Secret.Seal(place, plain)
}

// Unseal is the inverse of Seal.
func (m *Member) Unseal(place string, sealed []byte) ([]byte, error) {
	return m.identity().Secret.Open(place, sealed)
}

// identity returns the node's identity, which is not to be changed.
func (m *Member) identity() *identity.Identity {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.id
}

// Health says whether this node takes part in the cluster.
type Health string

// What may be with a member.
const (
	Working Health = "working"
	Stalled Health = "stalled" // the disk of its log does not answer, or is full; it goes on by itself
	Failed  Health = "failed"  // until the process is started again: a write failed, or a newer program wrote the log
	Removed Health = "removed" // the cluster goes on without this node, for ever
	Refused Health = "refused" // the others do not take this node for one of theirs: it was removed while it was away, or they were recovered without it, or it is a copy (ErrCopy)
	Moving  Health = "moving"  // it waits for the others to accept its new address
)

// Status is how a member is.
type Status struct {
	Health Health
	Err    error     // why it does not work
	Leader uuid.UUID // zero if none is known
	Index  uint64    // of the state
	Lease  Lease
	// Unreachable lists the peer addresses that the node tried in vain, each with the reason. It is
	// empty while a leader is known.
	Unreachable string
	// CertificateExpiry is when the certificate that the node presents to its peers expires.
	CertificateExpiry time.Time
}

// Status returns how the member is now.
func (m *Member) Status() Status {
	s := Status{Health: Working, Index: m.State().Index, Lease: *m.lease.Load()}
	if t := m.trouble.Load(); t != nil {
		s.Health, s.Err = t.health, t.err
	}
	if m.refused.Load() && !s.Lease.Holds(time.Now()) {
		s.Health, s.Err = Refused, ErrNoMember
	}
	if n := m.State().Node(m.node); n != nil && n.State == meta.Gone {
		s.Health, s.Err = Removed, ErrNoMember
	}
	if err := context.Cause(m.copied); err != nil {
		s.Health, s.Err = Refused, err
	}
	s.Leader, _ = m.leader()
	if err := m.deadlock.Load(); err != nil && s.Leader == uuid.Nil && s.Err == nil {
		s.Err = *err
	}
	if peers := m.unreachable.Load(); peers != nil && s.Leader == uuid.Nil {
		s.Unreachable = *peers
	}
	s.CertificateExpiry = time.Unix(m.expiry.Load(), 0)
	return s
}
