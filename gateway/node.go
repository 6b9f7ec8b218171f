// Package gateway is one running node: it reads the configuration and the catalogue, opens
// the buckets and the volume engine, serves volumes as LUNs, and answers the admin API. DESIGN.md
// states what it guarantees.
package gateway

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/admin"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/attach"
	"github.com/isergate/isergate/gateway/internal/audit"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/disks"
	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/frontend"
	"github.com/isergate/isergate/gateway/internal/health"
	"github.com/isergate/isergate/gateway/internal/host"
	"github.com/isergate/isergate/gateway/internal/masterkey"
	"github.com/isergate/isergate/gateway/internal/member"
	"github.com/isergate/isergate/gateway/internal/mirrors"
	"github.com/isergate/isergate/gateway/internal/repoint"
	"github.com/isergate/isergate/gateway/internal/scrape"
	"github.com/isergate/isergate/gateway/internal/seam"
	"github.com/isergate/isergate/gateway/internal/sitesettings"
	"github.com/isergate/isergate/gateway/internal/timing"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/siteclock"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// stopTimeout bounds a stop: sessions end, within logoutTimeout or, if commands have to be aborted, at most 6 s later
// (iscsi.Server.Shutdown); and what was accepted is journaled.
const stopTimeout = 20 * time.Second

// minEngineClose is the engine's time to close if unreachable hosts and peers have used up stopTimeout.
const minEngineClose = 5 * time.Second

// ErrLocked means that another process uses the data directory.
var ErrLocked = host.ErrLocked

// Options of a Node.
type Options struct {
	Config  config.Config // complete and valid
	Version string
	Logger  *slog.Logger
	// ClusterPeers are further addresses at which a cluster member looks for the other nodes.
	ClusterPeers []string
	// LogOutput, if set, is the queue behind Logger. The node reports its faults and dropped lines.
	LogOutput Output
	// Configured, if set, is given the configuration in force, with the site's settings, at the start
	// and after each change. It must not block.
	Configured func(config.Config)
}

// service gives Node the methods of the admin API without an exported field.
type service = admin.Service

// Node is one running gateway. It implements api.Service and the optional interfaces of package
// api, for this node alone: requests are not routed to a volume's owner.
type Node struct {
	*service
	parts *admin.Parts

	cfg             config.Config // at the start, with the site's settings; see current
	loaded          config.Config // Options.Config, and what reloads have applied to it
	settings        *sitesettings.Tracker
	configured      func(config.Config) // may be nil
	copyingSettings jobs.Task

	version string
	peers   []string // Options.ClusterPeers
	log     *slog.Logger
	started time.Time
	clock   *siteclock.Clock
	machine seam.Machine

	lock     *host.DirLock
	disks    disks.Locks
	dirs     disks.Report
	catalog  catalog.Store
	own      catalog.Store  // the file in the data directory; the same as catalog on a standalone node
	file     *catalog.File  // behind own
	member   *member.Member // nil on a standalone node
	buckets  *buckets.Set
	fleet    *fleet.Fleet
	repoint  *repoint.Service
	mirrors  *mirrors.Service
	engine   *cache.Engine
	volumes  atomic.Pointer[volume.Set]
	events   *events.Log
	ledger   *health.Ledger
	monitor  *health.Monitor
	timings  *timing.Relay
	audit    *audit.Log
	registry *scrape.Registry
	front    *frontend.Frontend
	attached *attach.Tracker
	servers  *servers
	super    host.Supervisor

	secured      atomic.Pointer[tcpAPI] // a reload or a renewal replaces it
	siteSettings siteSettings
	unjoined     atomic.Pointer[string] // why the node is not in its cluster yet; see checkEnrolment

	keys        volumelog.KeyRing
	loadingKeys sync.Mutex // so that a slow key command cannot undo a later reload

	uploadsWanted chan uuid.UUID // volumes whose replicas here wait for their owners

	savingMeter  chan struct{} // held while the meter is saved
	checkingDirs jobs.Task

	again      chan struct{}
	served     bool   // the start succeeded
	noWitness  string // why cluster.witness is ignored, if it is
	stopping   atomic.Bool
	background sync.WaitGroup
	ctx        context.Context // of background work
	cancel     context.CancelFunc
	jobs       *jobs.Scheduler // also of the engine, the volumes and the mirrors
	term       *jobs.Term      // of the node's own jobs; it ends with ctx
	diskTerm   *jobs.Term      // likewise, for those that a hung disk can block
}

var _ api.Service = (*Node)(nil)

// Start brings a node up: when it returns, initiators and the API are served. ctx bounds the
// start only. On an error nothing is left running.
func Start(ctx context.Context, o Options) (*Node, error) { return startOn(ctx, seam.Machine{}, o) }

func startOn(ctx context.Context, m seam.Machine, o Options) (_ *Node, err error) {
	site, err := sitesettings.Stored(&o.Config)
	if err != nil {
		return nil, err
	}
	resolved := sitesettings.Resolve(o.Config, site)
	n := &Node{
		cfg: resolved.Config, loaded: o.Config, configured: o.Configured,
		version: o.Version, peers: o.ClusterPeers, log: o.Logger, started: time.Now(), events: events.New(o.Logger),
		registry: scrape.NewRegistry(), super: host.NewSupervisor(os.Getenv), again: make(chan struct{}),
		uploadsWanted: make(chan uuid.UUID, catalog.MaxVolumes), savingMeter: make(chan struct{}, 1), machine: m,
		clock: new(siteclock.Clock),
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.jobs = &jobs.Scheduler{Logger: o.Logger, Excuse: n.outageExplains}
	n.term, n.diskTerm = n.jobs.Begin(n.ctx, jobs.Subject{}), n.jobs.Begin(n.ctx, jobs.Subject{})
	defer func() {
		if err != nil {
			_ = n.Stop(context.WithoutCancel(ctx))
			err = explainSettings(err, &resolved)
		}
	}()
	defer n.super.Starting()()
	tcpAPI, err := readCredentials(&n.cfg)
	if err != nil {
		return nil, err
	}
	n.secured.Store(&tcpAPI)
	keysErr := n.reloadKeys(ctx)
	if keysErr != nil && !errors.Is(keysErr, masterkey.ErrCommand) {
		return nil, keysErr
	}
	if err := n.openDataDir(site); err != nil {
		return nil, err
	}
	if keysErr != nil {
		n.retryKeys(keysErr)
	}
	n.releaseOldLease(ctx)
	mode, err := n.openMode(ctx)
	if err != nil {
		return nil, err
	}
	if err := n.wire(mode); err != nil {
		return nil, err
	}
	n.mirrors.Schedule(n.term) // before a resumed purge deletes anything
	if err := mode.start(ctx); err != nil {
		return nil, err
	}
	n.saveLedger(ctx) // losses that the start has found, before any initiator sees the volumes
	if n.cfg.Demo {
		if err := n.ensureDemo(ctx); err != nil {
			return nil, err
		}
	}
	if err := n.front.Listen(n.ctx, n.cfg.Portals); err != nil {
		return nil, err
	}
	n.warnAdvertisedWithoutRDMA()
	mustJoin := n.checkEnrolment(ctx)
	if n.servers, err = startServers(n, mode.topology); err != nil {
		return nil, err
	}
	n.served = true
	if mustJoin {
		n.enrol()
	}
	n.schedule(o.LogOutput)
	n.background.Go(func() { n.super.KeepAlive(n.ctx, n.alive) })
	n.parts.Switchover.Schedule(n.term)
	n.background.Go(func() { n.parts.Volumes.RequestUploads(n.ctx, n.uploadsWanted) })
	if err := n.super.Notify("READY=1"); err != nil {
		n.log.Warn("cannot notify the service manager", "err", err)
		n.background.Go(func() { n.super.RetryReady(n.ctx) })
	}
	state := n.catalog.State()
	n.log.Info("gateway serves", "node", state.Node, "version", n.version, "bucket", n.buckets.Home(),
		"portals", n.front.Addresses(), "api", n.cfg.API.Socket, "volumes", len(state.Volumes))
	return n, nil
}

// openDataDir checks the machine, locks the data directory and reads the node's own catalogue.
func (n *Node) openDataDir(site catalog.Settings) (err error) {
	if err := host.CheckFiles(&n.cfg, host.FileLimit()); err != nil {
		return err
	}
	if n.dirs, err = disks.Check(&n.cfg); err != nil { // before anything is written below a mount point
		return err
	}
	if err := frontend.CheckPortals(n.cfg.DataDir, n.cfg.Portals); err != nil {
		return err
	}
	if n.lock, err = host.LockDir(n.cfg.DataDir); err != nil {
		return err
	}
	n.events.Open(n.cfg.DataDir)
	n.openLedger()
	host.CheckMemory(n.events, n.cfg.Memory)
	if text := n.cfg.MemoryAdvice(); text != "" {
		n.events.Emit("warning", "memory_setting_low", uuid.Nil, text)
	}
	if n.file, err = catalog.OpenFile(n.cfg.DataDir); err != nil {
		return err
	}
	n.catalog = catalog.Shared(n.file)
	if err := n.checkWitness(); err != nil {
		return err
	}
	n.trackSettings(site)
	n.warnOf(&n.cfg)
	n.warnOfDirectories()
	if n.disks, err = disks.Open(&n.cfg, n.catalog.State().Node); err != nil {
		return err
	}
	metrics, err := objectstore.NewMetrics(n.registry)
	if err != nil {
		return err
	}
	n.buckets, err = buckets.New(n.cfg.Bucket, n.cfg.DataDir, func() catalog.Store { return n.catalog }, metrics, n.events, n.log)
	if err == nil {
		n.buckets.Meter, n.buckets.Clock, n.buckets.Keys = n.openMeter(), n.clock, n.settings
		n.buckets.OpenWith(n.machine.OpenBucket)
		n.newMirrors()
	}
	return err
}

// wire connects the frontend, the volumes and the admin service. Nothing runs yet.
func (n *Node) wire(m mode) (err error) {
	n.clock.Await(n.member != nil)
	n.newMonitor()
	n.audit = audit.New(n.cfg.DataDir, n.catalog.State().Node.String(), n.log)
	n.audit.Clock = n.clock
	n.attached = attach.New(n.catalog, n.events.Emit)
	if n.front, err = frontend.New(frontend.Options{
		Config: &n.cfg, Open: n.open, Paths: m.paths, Attachments: n.attached, PausedSince: m.pausedSince,
		Regions: append(m.regions, n.engine.Regions()...), HotRegion: n.engine.HotRegion(), Events: n.events, Registerer: n.registry, Logger: n.log,
		DescriptorLimit: func() uint64 { return host.PortalFiles(&n.cfg, host.FileLimit()) },
	}); err != nil {
		return err
	}
	n.timings = &timing.Relay{Board: timing.NewBoard(), Metrics: timing.NewMetrics(n.registry, !n.cfg.Metrics.NoVolumeHistograms, n.volumeNames)}
	routes := &repoint.Routes{State: n.catalog.State, Open: n.buckets.Open}
	volumes := volume.NewSet(volume.Options{
		Catalog: n.catalog, Ownership: m.ownership, Engine: n.engine, Buckets: n.buckets, Routes: routes, Mirrors: n.mirrors.Describe,
		FollowLevel: n.followLevel, FollowSettings: n.followSettings, Keys: &n.keys, Ledger: n.ledger, Timings: n.timings.Board, Assess: n.assess, NoVolumeHistograms: n.cfg.Metrics.NoVolumeHistograms,
		NodeName: func(id string) string { return n.monitor.Name(id) }, ReadCacheBytes: int64(n.cfg.Cache.ReadCache),
		DataInMemory: n.dirs.DataInMemory, JournalInMemory: n.dirs.JournalInMemory, DeletionDelay: n.deletionDelay, Clock: n.clock,
		DataDir: n.cfg.DataDir, Witness: n.cfg.Cluster.Witness, Publish: n.front.Publish, Events: n.events, Registerer: n.registry, Logger: n.log, Jobs: n.jobs,
	})
	n.volumes.Store(volumes)
	n.fleet = &fleet.Fleet{Topology: m.topology, Self: n.catalog.State().Node}
	n.repoint = &repoint.Service{
		Catalog: n.catalog, Routes: routes, Engine: volumes.Engine, Fleet: n.fleet,
		Event: n.events.Emit, Go: volumes.Go, Hold: n.mirrors.Hold,
	}
	n.service, n.parts = admin.New(admin.Options{
		Node:    &base.Node{Config: &n.cfg, Catalog: n.catalog, Fleet: n.fleet, Volumes: volumes, Buckets: n.buckets, Events: n.events, Health: n.monitor, Timings: n.timings, Jobs: n.jobs, Logger: n.log, Clock: n.clock},
		Destage: n.destage, Prices: n.prices, Current: n.current, Settings: n.settings.View, Version: n.version, Started: n.started,
		Ownership: m.ownership, Engine: n.engine, Repoint: n.repoint, Mirrors: n.mirrors, Frontend: n.front,
		Member: n.member, Cluster: n.memberOptions(), Again: n.again, Audit: n.audit,
		Keys: &n.keys, ReloadKeys: n.reloadKeys, Ledger: n.ledger, Metrics: n.registry, Setup: n.recordedSetup, HandOut: n.handOutSetup,
	})
	n.registry.MustRegister(n.parts.Report.Collector())
	schedulerLatency := collectors.WithGoCollectorRuntimeMetrics(collectors.GoRuntimeMetricsRule{Matcher: regexp.MustCompile("^/sched/latencies:")})
	n.registry.MustRegister(n.events.Counter, collectors.NewGoCollector(schedulerLatency), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return nil
}

// Again is closed when the node is to be stopped and started anew with the same options: it is in a cluster from then on.
func (n *Node) Again() <-chan struct{} { return n.again }

// alive reports whether the node makes progress, for the service manager's watchdog: a
// journal device that does not answer is no reason to live on.
func (n *Node) alive() bool { return n.engine.JournalHung() < n.super.Watchdog }

// Metrics serves the node's metrics.
func (n *Node) Metrics() http.Handler { return n.registry }

// Stop refuses new commands, journals the accepted ones, and releases the data directory. It uploads
// nothing, and may be called after a failed start. Its waits end with ctx or after stopTimeout, but
// the engine gets at least minEngineClose.
func (n *Node) Stop(ctx context.Context) error {
	if n.stopping.Swap(true) {
		return nil
	}
	began, caller := time.Now(), ctx
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	select {
	case <-n.again: // the process goes on, and after STOPPING=1 systemd would kill it
		_ = n.super.Notify("WATCHDOG=1")
	default:
		_ = n.super.Notify("STOPPING=1")
	}
	var errs []error
	if n.front != nil {
		n.front.StopLogins()
	}
	if n.served {
		n.volumes.Load().RepairKeys(ctx)
	}
	if n.member != nil && n.served { // others serve the volumes before their initiators are sent away
		n.member.Retire(ctx)
	}
	n.cancel()
	volumes := n.volumes.Load()
	if volumes != nil {
		volumes.Stop()
	}
	if n.front != nil {
		errs = append(errs, n.front.Close(ctx))
	}
	if n.servers != nil {
		errs = append(errs, n.servers.close())
	}
	if n.member != nil {
		errs = append(errs, n.member.Close())
	}
	n.background.Wait()
	n.endJobs()
	if volumes != nil {
		volumes.Wait()
	}
	if n.mirrors != nil {
		n.mirrors.Close()
	}
	if n.engine != nil {
		closing, cancel := context.WithTimeout(caller, max(stopTimeout-time.Since(began), minEngineClose))
		errs = append(errs, n.engine.Close(closing))
		cancel()
	}
	if n.buckets != nil {
		errs = append(errs, n.buckets.Close())
	}
	if n.catalog != nil {
		errs = append(errs, n.catalog.Close())
	}
	if n.audit != nil {
		n.audit.Flush()
	}
	n.saveLedger(ctx)
	if n.served {
		saving, cancel := context.WithTimeout(context.WithoutCancel(ctx), diskStopTimeout)
		if err := n.saveMeter(saving); err != nil {
			n.log.Warn("cannot save the meter", "err", err)
		}
		cancel()
	}
	errs = append(errs, n.events.Close(ctx), n.disks.Close())
	if n.lock != nil {
		errs = append(errs, n.lock.Release())
	}
	err := errors.Join(errs...)
	took := time.Since(began).Round(time.Millisecond)
	switch {
	case err != nil:
		n.log.Error("gateway stopped", "took", took, "err", err)
	case n.served: // after a failed start its error says it all
		n.log.Info("gateway stopped", "took", took)
	}
	return err
}
