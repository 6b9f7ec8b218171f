package gateway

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

// shared is a volume of a cluster as its logical unit sees it when another node serves it.
type shared struct{ v *volume }

var (
	_ scsi.Failover  = shared{}
	_ forward.Volume = shared{}
)

// ID implements forward.Volume.
func (s shared) ID() uuid.UUID { return s.v.id }

// Away implements scsi.Elsewhere. A node without a lease does not know whether the volume is still its own.
func (s shared) Away() bool {
	m := s.v.node.member
	return s.standingBy() || !s.v.owned() && (m.owner(s.v.id) != m.ID() || !m.Lease().Holds(time.Now()))
}

// standingBy reports whether this node does not serve the volume now, although its replica has
// not failed.
func (s shared) standingBy() bool {
	engine := s.v.engine.Load()
	if engine == nil {
		s.v.mu.Lock()
		defer s.v.mu.Unlock()
		return s.v.openErr == nil
	}
	if err := engine.Serving(); err != nil {
		return errors.Is(err, cache.ErrStandby)
	}
	return !s.v.owned()
}

// Place implements forward.Volume. A node forwards for an epoch when its initiators have been told of it.
func (s shared) Place() (forward.Place, error) {
	m := s.v.node.member
	if !m.Lease().Holds(time.Now()) { // if that stays so, initiators are to use other nodes
		return forward.Place{}, scsi.ErrNotReady
	}
	state := m.State()
	c := state.Configuration(s.v.id)
	if c == nil {
		return forward.Place{}, scsi.ErrNotReady
	}
	if c.Owner == m.ID() {
		if r := s.v.replica.Load(); s.standingBy() || r != nil && r.HandingOver() {
			return forward.Place{}, scsi.ErrTransition
		}
		return forward.Place{}, scsi.ErrHere
	}
	if l := state.Lease(c.Owner); l == nil || l.Expired || c.Epoch != s.v.epoch.Load() {
		return forward.Place{}, scsi.ErrTransition
	}
	return forward.Place{Node: c.Owner, Epoch: c.Epoch}, nil
}

// Passed implements forward.Volume.
func (s shared) Passed(ctx context.Context, epoch uint64) {
	state, err := s.v.node.member.State(), error(nil)
	for err == nil {
		if c := state.Configuration(s.v.id); c == nil || c.Epoch > epoch {
			return
		}
		state, err = s.v.node.member.Watch(ctx, state.Index)
	}
}

// Forward implements scsi.Elsewhere.
func (s shared) Forward(ctx context.Context, n scsi.Nexus, told func() bool, cmd *scsi.Command) (scsi.Result, error) {
	began := time.Now()
	res, err := s.v.node.member.forwarder.Execute(ctx, s, n, told, cmd)
	if !errors.Is(err, scsi.ErrHere) {
		s.v.stats.done(opForward, res.DataIn+res.DataOut, began, err)
	}
	return res, err
}

// Hold implements scsi.Failover.
func (s shared) Hold(ctx context.Context) { s.v.node.member.forwarder.Hold(ctx, s) }

// Confirm implements scsi.Failover.
func (s shared) Confirm(ctx context.Context, n scsi.Nexus, cause error) error {
	return s.v.node.member.forwarder.Confirm(ctx, s, n, cause)
}

// LastLSN implements forward.Log.
func (s shared) LastLSN() cache.LSN {
	if engine := s.v.engine.Load(); engine != nil {
		return engine.LastLSN()
	}
	return 0
}

// Outcome implements forward.Log.
func (s shared) Outcome(ctx context.Context, n scsi.Nexus, a cache.Attempt) (cache.Outcome, error) {
	engine := s.v.engine.Load()
	if engine == nil {
		return cache.OutcomeUnknown, cache.ErrStandby
	}
	a.FUA = a.FUA || s.v.writeCache.WriteThrough(n)
	return engine.Outcome(ctx, a)
}

// logOf implements forward.Logs.
func (n *Node) logOf(id uuid.UUID) forward.Log {
	if v := n.volume(id); v != nil {
		return shared{v}
	}
	return nil
}

// Reset implements scsi.Elsewhere.
func (s shared) Reset(ctx context.Context, issuer scsi.Nexus) error {
	return s.v.node.member.forwarder.Reset(ctx, s, issuer, false)
}

// ClearTaskSet implements scsi.Elsewhere.
func (s shared) ClearTaskSet(ctx context.Context, issuer scsi.Nexus) error {
	return s.v.node.member.forwarder.Reset(ctx, s, issuer, true)
}

// NexusLost implements scsi.Elsewhere.
func (s shared) NexusLost(n scsi.Nexus) { s.v.node.member.forwarder.NexusLost(s.v.id, n) }

func (m *membership) dialForCommands(ctx context.Context, node uuid.UUID) (net.Conn, error) {
	c, err := m.commands.Dial(ctx, node)
	if err != nil {
		return nil, err
	}
	return c, nil
}

// unitOf returns the logical unit of a volume if this node serves it in that epoch, else nil.
func (n *Node) unitOf(id uuid.UUID, epoch uint64) *scsi.LogicalUnit {
	if v := n.volume(id); v != nil && v.owned() && !(shared{v}).standingBy() && v.epoch.Load() == epoch {
		return v.unit
	}
	return nil
}

// executeForwarded executes the commands that other nodes forward, until the node's part in the cluster ends.
func (n *Node) executeForwarded() {
	var serving sync.WaitGroup
	defer serving.Wait()
	for {
		c, err := n.member.commands.Accept()
		if err != nil {
			return
		}
		serving.Go(func() { n.member.executor.Serve(c, c.(*link.Conn).Peer) })
	}
}
