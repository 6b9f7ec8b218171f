// Package admin implements the verbs of the API. A verb validates its request, records the intent
// in the catalogue, and waits for the reconciler in package volume. This package wires the parts
// below it, and keeps the verbs for tokens, membership, upgrade and support.
package admin

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/admin/configure"
	"github.com/isergate/isergate/gateway/internal/admin/hosts"
	"github.com/isergate/isergate/gateway/internal/admin/images"
	"github.com/isergate/isergate/gateway/internal/admin/recovery"
	"github.com/isergate/isergate/gateway/internal/admin/report"
	"github.com/isergate/isergate/gateway/internal/admin/siteconfig"
	"github.com/isergate/isergate/gateway/internal/admin/snapshots"
	"github.com/isergate/isergate/gateway/internal/admin/stores"
	"github.com/isergate/isergate/gateway/internal/admin/switchover"
	"github.com/isergate/isergate/gateway/internal/admin/volumes"
	"github.com/isergate/isergate/gateway/internal/audit"
	"github.com/isergate/isergate/gateway/internal/frontend"
	"github.com/isergate/isergate/gateway/internal/health"
	"github.com/isergate/isergate/gateway/internal/member"
	"github.com/isergate/isergate/gateway/internal/mirrors"
	"github.com/isergate/isergate/gateway/internal/repoint"
	"github.com/isergate/isergate/gateway/internal/sitesettings"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/internal/sitesetup"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Options of a Service.
type Options struct {
	*base.Node
	Destage   func() *config.Destage // in force now: a reload changes it
	Prices    func() config.Cost     // likewise
	Current   func() *config.Config  // likewise
	Settings  func() *sitesettings.View
	Version   string
	Started   time.Time
	Ownership volume.Ownership
	Engine    *cache.Engine
	Repoint   *repoint.Service
	Mirrors   *mirrors.Service
	Frontend  *frontend.Frontend
	Ledger    *health.Ledger
	Metrics   prometheus.Gatherer
	Audit     *audit.Log

	Keys       *volumelog.KeyRing
	ReloadKeys func(context.Context) error
	Setup      func() (sitesetup.Setup, error) // the shared part of the configuration

	// Only the cluster verbs use these.
	Member  *member.Member    // nil on a standalone node
	Cluster cluster.Options   // to found or join a cluster with
	HandOut cluster.SetupFunc // to the holder of a token with keys
	Again   chan struct{}     // closed to have the node restarted as a member
}

// Service answers for this node alone; see Router. gateway.Node embeds it, so its exported methods
// are public API.
type Service struct {
	uses tokenUses

	volumeVerbs
	hostVerbs
	snapshotVerbs
	imageVerbs
	configVerbs
	settingsVerbs
	storeVerbs
	standbyVerbs
	recoveryVerbs
	reportVerbs

	opt      Options
	entering sync.Mutex // one "cluster init" or "cluster join" at a time

	peerListeners sync.Map // a *peerListeners by node
}

// Parts are the packages that hold the verbs. The node runs their background work.
type Parts struct {
	Volumes    volumes.Service
	Hosts      hosts.Service
	Snapshots  snapshots.Service
	Images     images.Service
	SiteConfig siteconfig.Service
	Stores     stores.Service
	Switchover switchover.Service
	Recovery   recovery.Service
	Report     report.Service
}

// New returns the service of a node, and makes it the local node of the fleet.
func New(o Options) (*Service, *Parts) {
	p, settings := new(Parts), &configure.Service{Node: o.Node, View: o.Settings}
	a := &Service{
		opt: o, volumeVerbs: &p.Volumes, hostVerbs: &p.Hosts, snapshotVerbs: &p.Snapshots, imageVerbs: &p.Images,
		configVerbs: &p.SiteConfig, storeVerbs: &p.Stores, standbyVerbs: &p.Switchover, reportVerbs: &p.Report,
		recoveryVerbs: &p.Recovery, settingsVerbs: settings,
	}
	o.Fleet.Local, o.Fleet.Nodes = a, a.nodes
	p.Volumes.Init(volumes.Options{
		Node: o.Node, Engine: o.Engine, Ownership: o.Ownership, Destage: o.Destage, Current: o.Current, Stores: &p.Stores, UpdateRecord: p.Switchover.UpdateRecord,
	})
	p.Snapshots.Init(snapshots.Options{Node: o.Node, VolumeVerbs: &p.Volumes, Prices: o.Prices, BuildOverview: p.Report.BuildOverview})
	p.Images.Init(images.Options{Node: o.Node, VolumeVerbs: &p.Volumes, Snapshots: &p.Snapshots})
	p.Recovery.Init(recovery.Options{Node: o.Node, Mirrors: o.Mirrors, Ledger: o.Ledger, VerifyRecord: p.Switchover.VerifyRecord})
	p.Hosts.Init(hosts.Options{
		Node: o.Node, Frontend: o.Frontend, Paths: a.paths, OwnPortals: a.ownPortals, ClusterSessions: p.Report.ClusterSessions, Snapshots: &p.Snapshots,
	})
	p.SiteConfig.Init(siteconfig.Options{
		Catalog: o.Catalog, Fleet: o.Fleet, Volumes: o.Volumes, Event: o.Events.Emit,
		Site: p.Volumes.SettingsSite(), ChangeAtOwner: o.ChangeAtOwner, ResolveLUN: p.Snapshots.ResolveLUN,
	})
	p.Stores.Init(stores.Options{
		Node: o.Node, Mirrors: o.Mirrors, Repoint: o.Repoint, Keys: o.Keys, ReloadKeys: o.ReloadKeys,
		BuildOverview: p.Report.BuildOverview, Standby: &p.Switchover, Identity: a.identity,
	})
	p.Switchover.Init(switchover.Options{
		Node: o.Node, Engine: o.Engine, Mirrors: o.Mirrors, Ledger: o.Ledger, Keys: o.Keys, Current: o.Current, VolumeVerbs: &p.Volumes,
		SiteConfig: &p.SiteConfig, AdmitMirror: p.Stores.AdmitMirror, FenceVolume: p.Hosts.FenceVolume, ClusterSessions: p.Report.ClusterSessions,
		Identity: a.identity, Setup: o.Setup, Settings: settings, AdmitTakeOver: p.Stores.AdmitTakeOver,
	})
	p.Report.Init(report.Options{
		Node: o.Node, Settings: o.Settings, Version: o.Version, Started: o.Started, Destage: o.Destage, Prices: o.Prices, Ownership: o.Ownership, Frontend: o.Frontend,
		Mirrors: o.Mirrors, Ledger: o.Ledger, Cluster: a.clusterWithoutHosts, Scheduler: &p.Snapshots.Scheduler, VolumeVerbs: &p.Volumes, Standby: &p.Switchover,
		AwaitHandovers: a.awaitHandovers,
	})
	return a, p
}
