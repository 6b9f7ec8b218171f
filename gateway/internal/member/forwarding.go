package member

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/link"
	"github.com/isergate/isergate/gateway/forward"
	"github.com/isergate/isergate/iser/scsi"
)

// remote is a volume of a cluster as its logical unit sees it when another node serves it.
type remote struct{ *replica }

var (
	_ scsi.Failover  = remote{}
	_ forward.Volume = remote{}
)

// ID implements forward.Volume.
func (s remote) ID() uuid.UUID { return s.v.ID }

// Away implements scsi.Elsewhere. A node without a lease does not know whether the volume is still its own.
func (s remote) Away() bool {
	return s.standingBy() || !s.serving() && (!s.Assigned() || !s.Leased())
}

// standingBy reports whether this node does not serve the volume now, although its replica has
// not failed, or has a successor.
func (s remote) standingBy() bool {
	engine := s.v.Engine()
	if engine == nil {
		return s.v.OpenErr() == nil
	}
	if err := engine.Serving(); err != nil {
		return errors.Is(err, cache.ErrStandby) || s.v.AwaitsSuccessor(err)
	}
	return !s.serving()
}

// Place implements forward.Volume. A node forwards for an epoch when its initiators have been told of it.
func (s remote) Place() (forward.Place, error) {
	m := s.m.Raft
	if !m.Lease().Holds(time.Now()) { // if that stays so, initiators are to use other nodes
		return forward.Place{}, scsi.ErrNotReady
	}
	state := m.State()
	c := state.Configuration(s.v.ID)
	if c == nil {
		return forward.Place{}, scsi.ErrNotReady
	}
	if c.Owner == m.ID() {
		if r := s.stream.Load(); s.standingBy() || r != nil && r.HandingOver() {
			return forward.Place{}, scsi.ErrTransition
		}
		return forward.Place{}, scsi.ErrHere
	}
	if l := state.Lease(c.Owner); l == nil || l.Expired || c.Epoch != s.epoch.Load() || state.IsWitness(c.Owner) {
		return forward.Place{}, scsi.ErrTransition
	}
	return forward.Place{Node: c.Owner, Epoch: c.Epoch}, nil
}

// Passed implements forward.Volume.
func (s remote) Passed(ctx context.Context, epoch uint64) {
	state, err := s.m.Raft.State(), error(nil)
	for err == nil {
		if c := state.Configuration(s.v.ID); c == nil || c.Epoch > epoch {
			return
		}
		state, err = s.m.Raft.Watch(ctx, state.Index)
	}
}

// Forward implements scsi.Elsewhere.
func (s remote) Forward(ctx context.Context, n scsi.Nexus, told func() bool, cmd *scsi.Command) (scsi.Result, error) {
	began := time.Now()
	res, err := s.m.forwarder.Execute(ctx, s, n, told, cmd)
	if !errors.Is(err, scsi.ErrHere) {
		s.v.Forwarded(res.DataIn+res.DataOut, began, err)
	}
	return res, err
}

// Hold implements scsi.Failover.
func (s remote) Hold(ctx context.Context) { s.m.forwarder.Hold(ctx, s) }

// Confirm implements scsi.Failover.
func (s remote) Confirm(ctx context.Context, n scsi.Nexus, cause error) error {
	return s.m.forwarder.Confirm(ctx, s, n, cause)
}

// LastLSN implements forward.Log.
func (s remote) LastLSN() cache.LSN {
	if engine := s.v.Engine(); engine != nil {
		return engine.LastLSN()
	}
	return 0
}

// Outcome implements forward.Log.
func (s remote) Outcome(ctx context.Context, n scsi.Nexus, a cache.Attempt) (cache.Outcome, error) {
	engine := s.v.Engine()
	if engine == nil {
		return cache.OutcomeUnknown, cache.ErrStandby
	}
	a.FUA = a.FUA || s.v.WriteCache.WriteThrough(n)
	return engine.Outcome(ctx, a)
}

// logOf implements forward.Logs.
func (m *Member) logOf(id uuid.UUID) forward.Log {
	if v := m.volumes.Get(id); v != nil {
		return remote{replicaOf(v)}
	}
	return nil
}

// Reset implements scsi.Elsewhere.
func (s remote) Reset(ctx context.Context, issuer scsi.Nexus) error {
	return s.m.forwarder.Reset(ctx, s, issuer, false)
}

// ClearTaskSet implements scsi.Elsewhere.
func (s remote) ClearTaskSet(ctx context.Context, issuer scsi.Nexus) error {
	return s.m.forwarder.Reset(ctx, s, issuer, true)
}

// NexusLost implements scsi.Elsewhere.
func (s remote) NexusLost(n scsi.Nexus) { s.m.forwarder.NexusLost(s.v.ID, n) }

func (m *Member) dialForCommands(ctx context.Context, node uuid.UUID) (net.Conn, error) {
	c, err := m.commands.Dial(ctx, node)
	if err != nil {
		return nil, err
	}
	return c, nil
}

// unitOf returns the logical unit of a volume if this node serves it in that epoch, else nil.
func (m *Member) unitOf(id uuid.UUID, epoch uint64) *scsi.LogicalUnit {
	if v := m.volumes.Get(id); v != nil {
		if r := (remote{replicaOf(v)}); r.serving() && !r.standingBy() && r.epoch.Load() == epoch {
			return v.Unit
		}
	}
	return nil
}

// executeForwarded executes the commands that other nodes forward, until the node's part in the cluster ends.
func (m *Member) executeForwarded() {
	var serving sync.WaitGroup
	defer serving.Wait()
	for {
		c, err := m.commands.Accept()
		if err != nil {
			return
		}
		serving.Go(func() { m.executor.Serve(c, c.(*link.Conn).Peer) })
	}
}
