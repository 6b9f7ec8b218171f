package member

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/replication"
	"github.com/isergate/isergate/cluster/replicator"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/iser/scsi/reservation"
	"github.com/isergate/isergate/objectstore/volumelog"
)

var errCorrupt = errors.New("this node's replica of the volume is corrupt")

// replica implements volume.Copy for a volume of the cluster, whether or not this node holds data.
type replica struct {
	m *Member
	v *volume.Volume

	stream atomic.Pointer[replicator.Volume] // nil unless the volume is open here
	gate   atomic.Pointer[gate]              // nil until it is first opened
	first  atomic.Uint64                     // the volume's first epoch when it was opened
	epoch  atomic.Uint64                     // of the newest configuration applied
	owner  uuid.UUID                         // likewise; only apply uses it
}

func replicaOf(v *volume.Volume) *replica { return v.Copy.(*replica) }

// EngineReplica returns the engine's side of an open replica, where tests inject faults.
func EngineReplica(v *volume.Volume) *cache.Replica { return replicaOf(v).gate.Load().Replica }

// apply loads the reservations, and only then lets the replica serve in the epoch of s.
func (r *replica) apply(s *meta.State, state *catalog.State) {
	v := r.v
	c := s.Configuration(v.ID)
	if c == nil {
		return // the catalogue is newer than s
	}
	if !state.Reserved(v.ID).Equal(v.Unit.Reservations()) {
		v.Unit.LoadReservations(func() reservation.State {
			latest := r.m.catalog.State() // initiators of this node may have changed them since
			return latest.Reserved(v.ID)
		})
	}
	if r.epoch.Load() != c.Epoch {
		v.Unit.Moved() // before any command of the new epoch
		r.epoch.Store(c.Epoch)
	}
	if g := r.gate.Load(); g != nil {
		g.release(c.Epoch)
	}
	takenOver := r.owner != uuid.Nil && r.owner != c.Owner && c.Owner == r.m.Raft.ID()
	if takenOver && !v.Entry().Trashed() { // a large trash would crowd out the other events
		severity, from := takenFrom(s, r.owner)
		r.m.opt.Events.Emit(severity, "volume_taken_over", v.ID, fmt.Sprintf("this node took over volume %s from node %s", v.Name(), from))
	}
	r.owner = c.Owner
}

func (r *replica) Wanted() bool {
	s := r.m.Raft.State()
	return holds(s, r.v.ID, r.m.Raft.ID()) && !r.replaceable(s)
}

// replaceable reports whether this copy is corrupt, was evicted or predates a restore, and the
// cluster can do without it.
func (r *replica) replaceable(s *meta.State) bool {
	engine, d := r.v.Engine(), s.Volume(r.v.ID)
	return engine != nil && d != nil && (engine.Spoiled() || engine.Evicted() || d.FirstEpoch != r.first.Load()) &&
		r.m.leased() && spares(s, r.v.ID, r.m.Raft.ID())
}

// forgetOutdated discards the data of a volume that was deleted and restored while this node was
// down. It may include writes that the restore left out, under LSNs that are in use again.
func (r *replica) forgetOutdated(ctx context.Context) error {
	s, engine := r.m.Raft.State(), r.m.opt.Engine
	c, d := s.Configuration(r.v.ID), s.Volume(r.v.ID)
	if c == nil || d == nil {
		return nil
	}
	r.first.Store(d.FirstEpoch)
	if inSync(c, r.m.Raft.ID()) { // as is the node that restored it
		return nil
	}
	if epoch, err := engine.Epoch(r.v.ID); err != nil || epoch == 0 || epoch >= d.FirstEpoch {
		return err
	}
	return engine.Forget(ctx, r.v.ID, nil, false)
}

func (r *replica) Open(ctx context.Context, config cache.VolumeConfig) (*cache.Volume, error) {
	if err := r.forgetOutdated(ctx); err != nil {
		return nil, err
	}
	return r.m.opt.Engine.Replicate(ctx, config, func(local *cache.Replica, held cache.Held) cache.Replicator {
		local.SetFirstEpoch(r.first.Load())
		g := &gate{Replica: local, lossWatch: &lossWatch{m: r.m, volume: r.v.ID, local: local}, recovered: func() bool {
			c := r.configuration()
			return c != nil && c.Recovered
		}}
		r.gate.Store(g)
		g.release(r.epoch.Load()) // later epochs find the gate
		stream := r.m.replicator.Open(r.v.ID, g, held)
		r.stream.Store(stream)
		return stream
	})
}

func (r *replica) Drop(ctx context.Context) error {
	engine := r.v.Engine()
	if engine == nil {
		return nil // dropStale frees what the journal holds of unopened volumes
	}
	replacing := (engine.Spoiled() || engine.Evicted()) && holds(r.m.Raft.State(), r.v.ID, r.m.Raft.ID())
	why := engine.Status().Reason
	if stream := r.stream.Swap(nil); stream != nil {
		if replacing {
			stream.Fail(errCorrupt) // the owner must not take this copy back into the in-sync set
		}
		stream.Close()
	}
	if err := r.m.opt.Engine.Forget(ctx, r.v.ID, nil, false); err != nil {
		return err
	}
	if replacing {
		r.m.opt.Events.Emit("warning", "replica_replaced", r.v.ID, fmt.Sprintf("this node's replica of volume %s is rebuilt from the other nodes: %s", r.v.Name(), why))
	} else {
		r.m.log.Info("replica removed from this node", "volume", r.v.Name(), "uuid", r.v.ID)
	}
	return nil
}

func (r *replica) Fail(ctx context.Context, err error) {
	if stream := r.stream.Load(); stream != nil {
		stream.Fail(err)
		return
	}
	s := r.m.Raft.State()
	if c := s.Configuration(r.v.ID); c != nil && c.Owner == r.m.Raft.ID() {
		if next := s.Successor(c, s.Owned()); next != uuid.Nil {
			_ = r.m.Raft.TakeOver(ctx, meta.Move{Volume: r.v.ID, Version: c.Version, Owner: next}) // the next failed open retries
		}
	}
}

func (r *replica) configuration() *meta.Configuration { return r.m.Raft.State().Configuration(r.v.ID) }

func (r *replica) Assigned() bool {
	c := r.configuration()
	return c != nil && c.Owner == r.m.Raft.ID()
}

func (r *replica) Leased() bool { return r.m.leased() }

func (r *replica) Owned(ctx context.Context) bool {
	epoch, forwarded := cache.EpochOf(ctx)
	return r.serving() && (!forwarded || r.epoch.Load() == epoch)
}

func (r *replica) serving() bool {
	stream := r.stream.Load()
	return stream != nil && stream.Current() == nil
}

func (r *replica) Orphaned() bool {
	s := r.m.Raft.State()
	c := s.Configuration(r.v.ID)
	return c != nil && r.m.leased() && !slices.ContainsFunc(c.InSync, func(m meta.Member) bool { return online(s, m.Node) })
}

func (r *replica) Redundant() bool {
	c := r.configuration()
	return c != nil && slices.ContainsFunc(c.InSync, func(m meta.Member) bool { return m.Node != r.m.Raft.ID() })
}

func (r *replica) Claim(o *volumelog.Owner) {
	s := r.m.Raft.State()
	for _, node := range s.Nodes {
		o.Nodes = append(o.Nodes, node.ID)
	}
	if v := s.Volume(r.v.ID); v != nil {
		o.Since = v.FirstEpoch
	}
}

func (r *replica) Paths(o *scsi.Options) {
	o.PortGroups = func(scsi.Nexus) []scsi.PortGroup { return r.m.portGroups(r.v.ID) }
	o.Elsewhere = remote{r}
	o.UnconfirmedCapacity = func(n scsi.Nexus, blocks uint64) { r.m.capacities.add(diskPath{r.v, n}, blocks) }
}

func (r *replica) Describe(out *api.Volume) {
	s, self := r.m.Raft.State(), r.m.Raft.ID()
	c, d := s.Configuration(r.v.ID), s.Volume(r.v.ID)
	if c == nil || d == nil {
		return
	}
	out.Owner = c.Owner.String()
	if n := s.Node(d.Preferred); n != nil && n.State != meta.Gone {
		out.PreferredOwner = n.ID.String()
	}
	if s.IsWitness(c.Owner) {
		out.ContractMet, out.Reason = false, "a witness holds the newest writes: hosts wait until another node has caught up"
	}
	var progress []replication.Progress
	if stream := r.stream.Load(); stream != nil {
		progress = stream.Progress()
	}
	leased := r.m.leased() // otherwise the leases of the others may be outdated
	for _, node := range c.Replicas {
		x := api.Replica{Node: node.String(), InSync: inSync(c, node) && (node == self || leased && online(s, node))}
		for _, p := range progress {
			if uuid.UUID(p.Node) == node {
				x.LSN, x.InSync, x.Lagging = uint64(p.Synced), x.InSync && !p.Missing, !p.Streaming || p.Leaving
			}
		}
		if node == self {
			x.LSN = out.Watermarks.Local.LSN
			if g := r.gate.Load(); g != nil && g.JournalDeleted() {
				x.InSync = false
			}
		}
		out.Replicas = append(out.Replicas, x)
	}
}
