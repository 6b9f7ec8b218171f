package gateway

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/frontend"
	"github.com/isergate/isergate/gateway/internal/member"
	"github.com/isergate/isergate/gateway/internal/volume"
)

// mode is everything that differs between a standalone node and a cluster member. Start chooses it
// once.
type mode struct {
	ownership   volume.Ownership
	topology    fleet.Topology
	paths       frontend.Paths
	pausedSince func(time.Time) bool
	regions     [][]byte                    // memory for hosts' data besides the engine's
	start       func(context.Context) error // starts the reconciler
}

// openMode opens the engine, and joins the cluster if the data directory belongs to one.
func (n *Node) openMode(ctx context.Context) (mode, error) {
	isMember, err := cluster.IsMember(n.clusterDir())
	if err == nil {
		err = n.initLevel(isMember)
	}
	switch {
	case err != nil:
		return mode{}, err
	case isMember:
		return n.openMember(ctx)
	}
	return n.openStandalone(ctx)
}

func (n *Node) openStandalone(ctx context.Context) (m mode, err error) {
	if err := n.adoptSettings(ctx); err != nil {
		return m, err
	}
	if _, err := n.buckets.Open(ctx, n.buckets.Home()); err != nil { // fail before a journal is allocated
		if err = n.excuseDenial(err); err != nil {
			return m, err
		}
	}
	if n.engine, err = cache.Open(ctx, n.engineOptions()); err != nil {
		return m, err
	}
	local, err := volume.NewLocal(ctx, n.cfg.DataDir, n.catalog, n.engine, n.events)
	return mode{
		ownership: local, topology: fleet.Standalone(n.catalog.State().Node), paths: frontend.SinglePath{},
		start: func(ctx context.Context) error {
			n.checkBucketURLs(ctx)
			return n.volumes.Load().Start(ctx)
		},
	}, err
}

// openMember attaches no bucket: recording the result of its probe needs quorum.
func (n *Node) openMember(ctx context.Context) (m mode, err error) {
	if n.engine, err = cache.Open(ctx, n.engineOptions()); err != nil {
		return m, err
	}
	if n.member, err = member.Open(member.Options{
		Cluster: n.memberOptions(), Standalone: n.catalog, Engine: n.engine, Buckets: n.buckets, Keys: &n.keys,
		CommandWait: n.cfg.Cache.CommandWait, Events: n.events, Logger: n.log,
	}); err != nil {
		return m, err
	}
	n.catalog = n.member.Catalog()
	n.registry.MustRegister(n.member.Collector())
	return mode{
		ownership: n.member, topology: n.member, paths: n.member, pausedSince: n.member.PausedSince,
		regions: [][]byte{n.member.ForwardingRegion()},
		start: func(context.Context) error {
			n.volumes.Load().Reconcile() // publishes the targets; volumes follow once there is quorum
			n.member.GuardForwarded(n.front.AdmitForwarded)
			n.member.Run(n.ctx, n.jobs, n.volumes.Load(), n.front.Server, func(ctx context.Context) {
				if n.cfg.Cluster.Witness {
					n.background.Go(n.confirmWitness)
				}
				n.checkBucketURLs(ctx)
			})
			return nil
		},
	}, nil
}

// checkBucketURLs follows a moved data directory, and warns of volumes outside the configured
// bucket. It runs once, before volumes are opened.
func (n *Node) checkBucketURLs(ctx context.Context) {
	if err := n.repoint.FollowDataDir(ctx, n.cfg.DataDir, n.member != nil); err != nil {
		n.log.Error("cannot check whether the data directory has moved", "err", err)
	}
	n.buckets.WarnOfMismatch()
}

const (
	servesAlone = "this node has volumes and is in no cluster"
	belowLevel5 = "the cluster was below format level 5 when this node started"
	lastServer  = "the cluster had no other server when this node started"
)

// checkWitness keeps a node serving if its data directory shows that it cannot be a witness.
func (n *Node) checkWitness() error {
	if !n.cfg.Cluster.Witness {
		return nil
	}
	own := n.catalog.State()
	switch isMember, err := cluster.IsMember(n.clusterDir()); {
	case err != nil:
		return err
	case !isMember && len(own.Volumes) > 0:
		n.noWitness = servesAlone
	case isMember && own.Level > 0 && own.Level < meta.LevelFormat5: // a node that has just joined has no level
		n.noWitness = belowLevel5
	case isMember && n.loggedAsLastServer():
		n.noWitness = lastServer
	default:
		return nil
	}
	n.cfg.IgnoreWitness(n.noWitness)
	return frontend.CheckPortals(n.cfg.DataDir, n.cfg.Portals)
}

func (n *Node) loggedAsLastServer() bool {
	left, err := cluster.Inspect(n.clusterDir()) // opening the member reports a damaged log
	return err == nil && left.State.IsLastServer(left.Node)
}

// confirmWitness waits until the cluster records this node as a witness. If the other servers have
// become witnesses first, the node restarts, and checkWitness then finds that in its log.
func (n *Node) confirmWitness() {
	s, self, reason := n.member.Raft.State(), n.own.State().Node, "the cluster has no other server"
	for s.Level >= meta.LevelFormat5 && !s.IsWitness(self) {
		if s.IsLastServer(self) {
			n.log.Warn("restarting to serve hosts despite cluster.witness, because " + reason)
			close(n.again)
			return
		}
		var err error
		if s, err = n.member.Raft.Watch(n.ctx, s.Index); err != nil {
			return
		}
	}
	if s.Level < meta.LevelFormat5 {
		reason = belowLevel5
	} else if slices.ContainsFunc(s.Nodes, func(x *meta.Node) bool { return x.ID != self && x.State != meta.Gone && !x.Witness }) {
		return
	}
	n.events.Emit("warning", "config_warning", uuid.Nil, "cluster.witness has closed this node's portals, although "+reason+": remove the key and restart the node")
}
