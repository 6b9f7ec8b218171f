// Package member is a node's part in a cluster: volume ownership by Raft, ALUA port groups,
// command forwarding and pause detection.
package member

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/link"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/replication"
	"github.com/isergate/isergate/cluster/replicator"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/forward"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	// retireTimeout bounds the handover of volumes before a stop.
	retireTimeout = 5 * time.Second
	// slowRetireTimeout bounds it on slow disks. The rest of the stop needs time too.
	slowRetireTimeout = 10 * time.Second
	// resignTimeout bounds giving up the lease, which cannot succeed without quorum.
	resignTimeout = 2 * time.Second
	// endTimeout bounds each wait for end records.
	endTimeout = 2 * time.Second
)

// Options of a Member.
type Options struct {
	Cluster cluster.Options
	// Standalone is the node's own catalogue. Its contents are moved to the cluster.
	Standalone  catalog.Store
	Engine      *cache.Engine
	Buckets     *buckets.Set
	Keys        *volumelog.KeyRing
	CommandWait time.Duration
	Events      *events.Log
	Logger      *slog.Logger
}

// Member is a running member of a cluster.
type Member struct {
	Raft *cluster.Member

	opt        Options
	log        *slog.Logger
	agreed     *catalog.Agreed
	catalog    catalog.Store // the same, with shared states
	replicator *replicator.Replicator
	calls      *link.Stream // admin calls between nodes
	commands   *link.Stream // forwarded SCSI commands
	forwarder  *forward.Forwarder
	executor   *forward.Owner
	volumes    *volume.Set // set by Run
	prober     *cluster.Prober
	pauses     *pauseDetector
	background sync.WaitGroup
	term       *jobs.Term // set by Run
	dropping   jobs.Task  // retries dropStale

	current atomic.Bool // the Raft state is recent, and includes the standalone volumes
	ready   atomic.Bool // and it has been applied
	applied applied
	viewed  meta.State // of the last current View
	spare   atomic.Pointer[spareOf]
	starts  startQueue

	capacities unconfirmedCapacities
}

// Open connects the node to its cluster. Nothing is served before Run.
func Open(o Options) (*Member, error) {
	if o.Cluster.Listen == "" {
		return nil, errors.New("this node is a cluster member: start it with --cluster-listen ADDR:PORT, or set cluster.listen in the configuration")
	}
	o.Cluster.OnLapse = o.reportLapse
	raft, err := cluster.Open(o.Cluster)
	if err != nil {
		return nil, err
	}
	m := &Member{Raft: raft, opt: o, log: o.Logger, agreed: catalog.NewAgreed(raft, o.Logger)}
	m.pauses = newPauseDetector(pauseLimit(o.Cluster.Lease))
	m.catalog = catalog.Shared(m.agreed)
	stream := func(protocol string) (s *link.Stream) {
		if err == nil {
			s, err = raft.Stream(protocol)
		}
		return s
	}
	data := stream(replicator.Protocol)
	m.calls, m.commands = stream("admin"), stream(forward.Protocol)
	bulk, headers, warm := stream(replicator.BulkProtocol), stream(replicator.HeadersProtocol), stream(replicator.WarmProtocol)
	if err == nil {
		m.prober, err = raft.Probe(o.Engine.ProbeDisk)
	}
	if err != nil {
		return nil, errors.Join(err, raft.Close())
	}
	m.prober.ProbeReads(o.Engine.ProbeReads)
	m.calls.UseSegments(link.SmallSegments) // so that health can be gathered from a node that loses large packets
	m.starts.ready = make(chan struct{}, 1)
	m.capacities.init()
	protocol := replication.Options{RecordUnverified: true}
	m.replicator = replicator.New(raft, data, replicator.Options{Protocol: protocol, Bulk: bulk, Logger: m.log.WithGroup("replication")})
	m.replicator.ShareHeaders(headers)
	m.replicator.KeepWarm(warm, o.Engine.Volumes)
	raft.Measure(m.measureCache)
	m.forwarder = forward.New(forward.Options{Dial: m.dialForCommands, Patience: o.CommandWait / 2, Logs: m.logOf, Logger: m.log.WithGroup("forwarding")})
	m.executor = forward.NewOwner(m.unitOf, m.log.WithGroup("forwarding"))
	m.executor.Logs = m.logOf
	m.background.Go(m.pauses.run)
	return m, nil
}

// Run starts applying committed cluster state to the volumes and the iSCSI server, until ctx ends.
// prepare is called once, when the state is current and before any volume is opened.
func (m *Member) Run(ctx context.Context, scheduler *jobs.Scheduler, volumes *volume.Set, server *iscsi.Server, prepare func(context.Context)) {
	m.volumes, m.term = volumes, scheduler.Begin(ctx, jobs.Subject{})
	m.term.Add(&m.dropping, jobs.Job{Name: "replica-cleanup", Run: m.dropStale})
	m.background.Go(m.executeForwarded)
	m.background.Go(func() { m.follow(ctx, server, prepare) })
	m.watchSessions(server)
	m.background.Go(func() { m.recordStarts(ctx) })
	m.background.Go(func() { m.correctCapacities(ctx, server) })
	m.Raft.WatchNeeds(needs{m})
}

// GuardForwarded sets forward.Owner.Admit. Call it before Run.
func (m *Member) GuardForwarded(admit func(uuid.UUID, scsi.Nexus, func()) bool) {
	m.executor.Admit = admit
}

// ForwardingRegion returns the memory through which forwarded data passes.
func (m *Member) ForwardingRegion() []byte { return m.forwarder.Region() }

// Retire hands volumes and leadership to other nodes, as far as they can take them.
func (m *Member) Retire(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, min(m.Raft.Pace().Commit(retireTimeout), slowRetireTimeout))
	defer cancel()
	m.replicator.Retire(ctx)
	if m.Raft.Status().Leader == m.Raft.ID() && len(m.Raft.Roster()) > 1 {
		_ = m.Raft.Transfer(ctx, uuid.Nil) // they elect one in any case
	}
}

// Close disconnects the node and puts its volumes on standby. The context of Run must have ended.
func (m *Member) Close() error {
	m.forwarder.Close()
	within := func(d time.Duration, step func(context.Context)) {
		ctx, cancel := context.WithTimeout(context.Background(), d)
		defer cancel()
		step(ctx)
	}
	within(endTimeout, m.replicator.StopServing)
	within(resignTimeout, m.Raft.Resign)
	if !m.othersHaveQuorum() { // after Resign, so that of two nodes that stop at once, one sees both
		within(endTimeout, m.replicator.AwaitEnds)
	}
	err := errors.Join(m.replicator.Close(), m.Raft.Close())
	close(m.pauses.stop)
	if m.term != nil {
		m.term.End()
	}
	m.background.Wait()
	return err
}

// othersHaveQuorum reports whether a majority of the voters hold leases without this node.
func (m *Member) othersHaveQuorum() bool {
	voters, others := 0, 0
	for _, n := range m.Raft.Roster() {
		if !n.Voter {
			continue
		}
		voters++
		if n.ID != m.Raft.ID() && n.Lease != nil && !n.Lease.Expired {
			others++
		}
	}
	return voters == 0 || others > voters/2 // a node whose Raft has stopped takes no vote away
}

// Calls accepts the admin calls of other nodes.
func (m *Member) Calls() net.Listener { return m.calls }

// Dial connects to the API of another node.
func (m *Member) Dial(ctx context.Context, node uuid.UUID) (net.Conn, error) {
	return m.calls.Dial(ctx, node)
}

// Peers reports for each other node whether it is online.
func (m *Member) Peers() map[uuid.UUID]bool {
	peers, _ := m.Members()
	delete(peers, m.Raft.ID())
	return peers
}

// CanFailOver implements fleet.Topology.
func (m *Member) CanFailOver(id uuid.UUID) bool {
	s := m.Raft.State()
	c := s.Configuration(id)
	return c != nil && m.leased() && slices.ContainsFunc(c.InSync, func(r meta.Member) bool { return online(s, r.Node) })
}

// Owner returns the owner of a volume and its epoch, or zeros if there is no such volume.
func (m *Member) Owner(id uuid.UUID) (node uuid.UUID, epoch uint64) {
	if c := m.Raft.State().Configuration(id); c != nil {
		return c.Owner, c.Epoch
	}
	return uuid.Nil, 0
}

func (m *Member) leased() bool { return m.Raft.Lease().Holds(time.Now()) }
