package gateway

import (
	"cmp"
	"context"
	"path/filepath"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/cost"
	"github.com/isergate/isergate/gateway/internal/mirror"
	"github.com/isergate/isergate/gateway/internal/mirrors"
	"github.com/isergate/isergate/objectstore"
)

func (n *Node) engineOptions() cache.Options {
	c := n.cfg.Cache
	var copies cache.Mirrors
	if n.mirrors != nil { // a stopped node that is inspected has none
		copies = n.mirrors.Set
	}
	o := cache.Options{
		Dir: n.cfg.DataDir, JournalDir: c.JournalDir, ReadCacheDir: c.ReadCacheDir, Node: n.catalog.State().Node,
		JournalBytes: int64(c.Journal), SegmentBytes: int64(c.Segment), ArenaBytes: int64(c.Arena),
		MapMemoryBytes: int64(c.MapMemory), ReadCacheBytes: int64(c.ReadCache), ReadCacheMemoryBytes: int64(c.ReadCacheMemory),
		DirtyBudget: int64(c.DirtyBudget), MaxObjectBytes: int64(c.Object), MaxObjectAge: c.ObjectAge,
		DestageParallel: c.DestageParallel, DestageRate: n.destageRate, UnmetAfter: c.UnmetAfter, CommandWait: c.CommandWait,
		DestageParallelMax: c.DestageParallelMax, DestageSpareBytes: cmp.Or(int64(n.cfg.SpareUploadMemory()), -1),
		BucketRequests: n.cfg.Bucket.Requests, OnServing: func(id uuid.UUID) { n.volumes.Load().OnServing(id) },
		FormatLevel: int(n.catalog.State().Level), MasterKeys: &n.keys, Scrub: scrubOptions(n.cfg.Scrub),
		Collection:     cache.CollectionOptions{Manual: n.cfg.GC.Manual, Grace: n.cfg.GC.Grace, Retention: n.retention, Prices: n.collectionPrices, Reserve: n.buckets.GrowReserve},
		OnUploadWanted: n.wantUpload, Mirrors: copies,
		Jobs: n.jobs, Events: n.onEvent, Registerer: n.registry, Logger: n.log,
	}
	if n.cfg.Cluster.Witness {
		o.ReadCacheBytes = -1
	}
	if n.machine.Engine != nil {
		n.machine.Engine(&o)
	}
	return o
}

func (n *Node) wantUpload(id uuid.UUID) {
	select {
	case n.uploadsWanted <- id:
	default:
	}
}

func scrubOptions(c config.Scrub) (o cache.ScrubOptions) {
	if !c.Disabled {
		o.Interval = c.Interval
	}
	if !c.NoReads {
		o.ReadPeriod = c.ReadPeriod
	}
	return o
}

func (n *Node) retention(ctx context.Context, b objectstore.Bucket) cache.Retention {
	return n.buckets.Retention(ctx, b.URL(), n.cfg.GC)
}

func (n *Node) collectionPrices(b objectstore.Bucket) cache.Prices {
	state := n.catalog.State()
	return cost.ForCollection(n.prices(), &state, b.URL())
}

// destageRate is what the schedule says now, in bytes per second; 0 is no limit.
func (n *Node) destageRate() int64 { return int64(n.destage().At(time.Now()).Rate) }

// clusterDir is where a node keeps what it has of its cluster.
func (n *Node) clusterDir() string { return filepath.Join(n.cfg.DataDir, "cluster") }

func (n *Node) memberOptions() cluster.Options {
	c := n.cfg.Cluster
	o := cluster.Options{
		Dir: n.clusterDir(), Listen: c.Listen, Advertise: c.Advertise, Zone: c.Zone, Journal: n.engine.JournalIncarnation(), Stalled: n.engine.JournalStalled, Logger: n.log.WithGroup("cluster"),
		Peers: n.peers, Lease: c.Lease, Heartbeat: c.Heartbeat(), Witness: c.Witness || n.noWitness == servesAlone, // as a member, it would be one
		Bucket: cluster.Bucket{URL: n.buckets.Main, Local: n.buckets.Local(n.buckets.Main)}, CheckBucket: n.checkJoiningBucket,
		NodeName: n.nodeName, Date: n.clock.Now, OnHandout: n.auditHandout,
	}
	for _, p := range n.cfg.Portals {
		if p.Redirect != "" {
			continue // it is no path of its own
		}
		o.Portals = append(o.Portals, meta.Portal{Address: p.Reachable(cmp.Or(c.Advertise, c.Listen)), Transport: p.Transport})
	}
	return o
}

// nodeName can be called by the cluster before the node is wired.
func (n *Node) nodeName(id uuid.UUID) string {
	if n.volumes.Load() == nil { // the monitor precedes them
		return ""
	}
	return n.monitor.OwnName(id)
}

// open reports whether every initiator may log in to a target.
func (n *Node) open(target string) bool {
	return n.cfg.Open || n.cfg.Demo && target == DemoTarget
}

// onEvent connects the engine with the volumes, which are created after it.
func (n *Node) onEvent(e cache.Event) {
	if volumes := n.volumes.Load(); volumes != nil {
		volumes.OnEvent(e)
	} else {
		n.events.Add(e)
	}
}

// newMirrors taps the buckets. No mirror runs before the engine and the monitor exist.
func (n *Node) newMirrors() {
	state := func() catalog.State { return n.catalog.State() }
	n.mirrors = &mirrors.Service{State: state, Buckets: n.buckets, MinDelay: n.deletionDelay, Set: mirror.NewSet(mirror.Options{
		Volumes: mirror.VolumesOf(func() []*cache.Volume { return n.engine.Volumes() }),
		Listed: func(id uuid.UUID) bool {
			s := state()
			return s.VolumeByID(id) != nil
		},
		LivesIn: func(id uuid.UUID, url string) bool {
			s := state()
			v := s.VolumeByID(id)
			return v != nil && v.Bucket == url
		},
		Level5: func() bool {
			s := state()
			return s.KeepsMirrorRecords()
		},
		NoteLoss: func(id uuid.UUID) { n.engine.NoteLoss(id) },
		Leader:   func() bool { return n.monitor.Coordinator() },
		Event:    n.events.Emit, Logger: n.log, Clock: n.clock, Jobs: n.jobs,
		MemoryBytes: int64(n.cfg.MirrorMemory()) * 2 / 3, // the last third is for downloads
	})}
	n.mirrors.Ready = func() bool { return n.member == nil || n.member.Ready() == nil }
	n.mirrors.Superseded = func() bool { return n.parts.Switchover.Superseded() }
	n.buckets.Tap = n.mirrors.Set.Tap
}
