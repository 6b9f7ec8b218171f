package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/arena"
	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/gc"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/integrity"
	"github.com/isergate/isergate/cache/internal/tier"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/internal/hostshare"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Engine is the cache of one node: the journal that all its volumes share, the home
// maps, the read cache, and the work between them. All methods may be called concurrently.
type Engine struct {
	opt Options
	log *slog.Logger

	journal   *journal.Journal
	arena     *arena.Arena // landing buffers
	readArena *arena.Arena // what reads of the journal are lent
	store     homemap.Store
	zeros     []byte // what unwritten blocks are read from; read-only
	space     *space

	// What hosts hold of the two arenas while the gateway waits for them.
	fromHosts, toHosts *hostshare.Pool

	// What the volumes' parts share.
	node       work.Node
	term       *jobs.Term // ends with ctx
	home       home.Options
	tier       *tier.Node
	destage    *destage.Node
	integrity  integrity.Node
	rebuilders *destage.Builders // for objects that replicas rebuild from the journal

	outletsMu sync.Mutex
	outlets   map[string]*outlet // guarded by outletsMu; by the bucket's URL

	synced []destage.Record // reused by Synced

	journalGrows atomic.Uint64 // bytes per second, the bits of a float64

	mapsErr atomic.Pointer[error] // see MapsErr

	ahead budget       // what ack=memory has acknowledged and no sync covers yet
	large budget       // memory of writes above smallWriteBytes, until their sync
	open  atomic.Int64 // len(volumes)

	ops, payloads, loans, fetches sync.Pool // of *op, *payload, *Borrowed, *fetching

	ctx    context.Context // ends when the engine closes
	cancel context.CancelFunc

	mu        sync.Mutex
	volumes   map[uuid.UUID]*Volume
	replayed  map[uuid.UUID]*replayed // found in the journal, not opened yet
	readers   map[uuid.UUID]*Volume   // of open SnapshotReaders
	followers map[uuid.UUID]*Follower
	closed    bool
	draining  bool

	reclaiming fair.Mutex // one reclaim at a time

	clean bool // the journal ends with a clean shutdown
}

// Open opens the cache in opt.Dir, replays the journal, and returns an engine without volumes. A damaged
// journal is an error that says what to do, and nothing is changed then. A home map store that is
// damaged is deleted: the maps are rebuilt from the buckets when the volumes are opened.
func Open(ctx context.Context, opt Options) (*Engine, error) {
	opt.EnsureDefaults()
	if err := opt.Validate(); err != nil {
		return nil, err
	}
	opt.Jobs = cmp.Or(opt.Jobs, &jobs.Scheduler{Logger: opt.Logger})
	e := &Engine{
		opt: opt, log: opt.Logger,
		volumes:   map[uuid.UUID]*Volume{},
		readers:   map[uuid.UUID]*Volume{},
		replayed:  map[uuid.UUID]*replayed{},
		followers: map[uuid.UUID]*Follower{},
		outlets:   map[string]*outlet{},

		node:       work.Node{Pacer: fair.NewPacer(opt.DestageRate), MaxObjectBytes: opt.MaxObjectBytes, CommandWait: opt.CommandWait},
		rebuilders: destage.NewBuilders(2),
		integrity: integrity.Node{
			FS: opt.FS, Dir: filepath.Join(opt.Dir, "damage"), ScrubInterval: opt.Scrub.Interval, ScrubReadPeriod: opt.Scrub.ReadPeriod,
			Mirrors: opt.Mirrors,
		},
	}
	e.node.FormatLevel.Store(int32(opt.FormatLevel))
	e.ops.New = func() any {
		o := &op{done: make(chan error, 1)} // answers the budgets first, then the journal
		o.wait = budgetWaiter{ch: o.done, timer: time.NewTimer(time.Hour)}
		o.wait.timer.Stop()
		return o
	}
	e.payloads.New = func() any { return new(payload) }
	e.fetches.New = func() any { return new(fetching) }
	e.loans.New = func() any {
		b := &Borrowed{wait: budgetWaiter{ch: make(chan error, 1), timer: time.NewTimer(time.Hour)}}
		b.wait.timer.Stop()
		return b
	}
	e.space = newSpace(e)
	e.ctx, e.cancel = context.WithCancel(context.Background())
	e.term = opt.Jobs.Begin(e.ctx, jobs.Subject{})
	ok := false
	defer func() {
		if !ok {
			e.release()
		}
	}()
	var err error
	if e.arena, err = arena.New(opt.ArenaBytes / 4 * 3); err != nil {
		return nil, err
	}
	if e.readArena, err = arena.New(opt.ArenaBytes / 4); err != nil {
		return nil, err
	}
	e.fromHosts, e.toHosts = hostshare.NewPool(e.arena.Size()/2), hostshare.NewPool(e.readArena.Size()/2)
	if e.zeros, err = zeroMemory(); err != nil {
		return nil, err
	}
	if err := opt.FS.MkdirAll(opt.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("cache directory: %w", err)
	}
	tierOptions := e.tierOptions()
	if tierOptions.PoolBytes, err = tier.Trim(tierOptions); err != nil {
		e.log.Warn("cannot trim the read cache", "err", err)
	}
	if e.store = opt.HomeStore; e.store == nil {
		if e.store, err = e.openStore(); err != nil {
			return nil, err
		}
	}
	e.home = home.Options{
		Store: e.store, MasterKeys: opt.MasterKeys, CheckpointObjects: opt.CheckpointObjects,
		Pages:  homemap.NewPageCache(homemap.CacheOptions{Bytes: opt.MapMemoryBytes, Registerer: opt.Registerer}),
		Tables: volumelog.NewTableCache(opt.MapMemoryBytes / 8),
	}
	if err := e.openLayers(); err != nil {
		return nil, err
	}
	if opt.Mirrors != nil {
		e.home.OnLocked = opt.Mirrors.RepairRecords
	}
	e.journal, err = journal.Open(journal.Options{
		FS: opt.FS, Dir: tierOptions.JournalDir, SegmentBytes: opt.SegmentBytes, JournalBytes: opt.JournalBytes,
		Sink: e, Registerer: opt.Registerer, Logger: opt.Logger, KeepFree: journalKeepsFree, KeepBytes: e.arena.Size() / 2,
		OnFull: e.announceFull, OnDamage: e.noteDamage, SpillKeepFree: spillKeepsFree, Now: opt.Clock, CountSlots: func() bool { return e.FormatLevel() >= formatLevel6 },
	}, e.replay)
	if err != nil {
		return nil, err
	}
	tierOptions.Journal, tierOptions.Incarnation = e.journal.Blocks(), e.journal.Incarnation()
	if e.tier, err = tier.Open(tierOptions); err != nil {
		return nil, err
	}
	e.journal.SetPool(e.tier.Pool())
	e.home.Tables.SetStore(e.tier.OpenTables(e.FormatLevel))
	e.arena.SetReclaim(e.journal.DropKept)
	e.ahead.limit = max(aheadBytes, chargeOf(e.journal.MaxEntryBytes()))
	e.large.limit = max(e.arena.Size()/8*7, e.journal.MaxEntryBytes())
	sources := make([]destage.Source, opt.building(runtime.GOMAXPROCS(0)))
	for i := range sources {
		sources[i] = &destage.JournalSource{Journal: e.journal}
	}
	e.destage = destage.NewNode(destage.Options{MaxObjectAge: opt.MaxObjectAge, Parallel: opt.DestageParallel, MaxParallel: opt.DestageParallelMax}, sources...)
	e.node.Files.Schedule(e.term, opt.FS)
	e.space.schedule(e.term)
	go e.space.run(e.ctx)
	ok = true
	return e, nil
}

// building returns how many objects are built at a time: one on every second core, which leaves the
// rest to commands, and no more than a bucket has buffers for.
func (o *Options) building(cores int) int { return min(max(1, cores/2), o.objectBuffers()) }

// objectBuffers returns how many objects of one bucket may be in memory.
func (o *Options) objectBuffers() int { return int(max(4, o.ArenaBytes/2/o.MaxObjectBytes)) }

// spareBuffers returns how many more objects of one bucket may be in memory while uploads are widened.
// One would not do, because an encoded object counts twice.
func (o *Options) spareBuffers() int {
	if n := int(o.DestageSpareBytes / o.MaxObjectBytes); n >= 2 {
		return n
	}
	return 0
}

// aheadBytes bounds Engine.ahead. It is twice what one batch of the journal takes, so that the device is never idle,
// and a sync waits for no more than that.
const aheadBytes = 8 << 20

// openStore opens the home maps' store; one that cannot be opened for damage is
// started anew, because it holds nothing that the buckets and the journal do not hold.
func (e *Engine) openStore() (homemap.Store, error) {
	dir := filepath.Join(e.opt.Dir, "maps")
	opt := homemap.BadgerOptions{Logger: e.log}
	store, err := homemap.OpenBadger(dir, opt)
	if errors.Is(err, homemap.ErrDamaged) {
		e.log.Error("home map store is damaged; it is deleted and rebuilt from the buckets", "dir", dir, "err", err)
		e.opt.Events(Event{Time: time.Now(), Severity: "error", Type: "home_map_rebuilt", Text: "the home map store was damaged and is rebuilt from the buckets: " + err.Error()})
		if err := homemap.Wipe(dir); err != nil {
			return nil, err
		}
		store, err = homemap.OpenBadger(dir, opt)
	}
	if err != nil {
		return nil, fmt.Errorf("home map store: %w", err)
	}
	return store, nil
}

// all returns the open volumes.
func (e *Engine) all() []*Volume {
	e.mu.Lock()
	defer e.mu.Unlock()
	vs := make([]*Volume, 0, len(e.volumes))
	for _, v := range e.volumes {
		vs = append(vs, v)
	}
	return vs
}

// Volumes returns the open volumes, in no order.
func (e *Engine) Volumes() []*Volume { return e.all() }

func (e *Engine) budgetOf(cfg VolumeConfig) int64 {
	if cfg.DirtyBudget != 0 {
		return cfg.DirtyBudget
	}
	return e.opt.DirtyBudget
}

// pressed: destage should not wait for more records.
func (e *Engine) pressed() bool {
	e.mu.Lock()
	draining := e.draining
	e.mu.Unlock()
	used, capacity := e.journal.Usage()
	return draining || used > capacity/4*3
}

// MaxWriteBytes is the largest single write.
func (e *Engine) MaxWriteBytes() int64 { return e.journal.MaxEntryBytes() }

// JournalStalled is for how long the journal's device has not answered an operation, or has been
// full; zero when the journal does not wait.
func (e *Engine) JournalStalled() time.Duration { return e.journal.Stalled() }

// JournalIdle returns the time since the journal's last write or sync ended.
func (e *Engine) JournalIdle() time.Duration { return e.journal.Idle() }

// register takes a volume in, and with it what the journal holds of it; it refuses a second one
// of the same UUID.
func (e *Engine) register(v *Volume) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed {
		return ErrClosed
	}
	if e.volumes[v.id] != nil {
		return fmt.Errorf("volume %s is open on this node already", v.id)
	}
	e.volumes[v.id] = v
	e.open.Store(int64(len(e.volumes)))
	delete(e.replayed, v.id)
	return nil
}

func (e *Engine) unregister(v *Volume) {
	e.mu.Lock()
	if e.volumes[v.id] == v {
		delete(e.volumes, v.id)
		e.open.Store(int64(len(e.volumes)))
	}
	e.destage.Forget(v.destage)
	e.mu.Unlock()
}

// newVolume makes a volume and its parts. Nothing is served yet.
func (e *Engine) newVolume(cfg VolumeConfig) (*Volume, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	v := &Volume{e: e, id: cfg.ID, cfg: cfg, log: e.log.With("volume", cfg.Name, "uuid", cfg.ID), dirty: extent.NewMap(), replicated: cfg.replicated}
	v.ctx, v.cancel = context.WithCancel(fair.WithFlow(e.ctx, fair.Flow{Volume: v.id}))
	v.snaps.editing, v.ended = make(chan struct{}, 1), make(chan struct{})
	v.end = sync.OnceFunc(func() { close(v.ended) })
	v.size.Store(cfg.SizeBytes)
	eff := cfg.Policy.Effective(cfg.WriteThrough)
	v.policy.Store(&eff)
	v.down.Store(&work.Outage{State: work.Opening, Err: ErrOpening})

	v.outlet = e.outletOf(cfg.Bucket.URL())
	v.env = work.Env{Node: &e.node, ID: v.id, Ctx: v.ctx, Log: v.log, Event: v.event, Replicated: v.replicated, Size: &v.size, Down: &v.down}
	v.env.Jobs = e.term.For(jobs.Subject{Volume: v.id.String()})
	context.AfterFunc(v.ctx, v.env.Jobs.End)
	v.home = home.New(&v.env, homeHost{v}, &e.home, v.outlet.link, cfg.Bucket, volumelog.NewKeys(cfg.ID, e.opt.MasterKeys, cfg.Encrypt))
	v.home.Describe(cfg.Name, cfg.BlockSize)
	v.tier = tier.New(&v.env, tierHost{v}, v.home, e.tier, v.outlet.fetcher)
	v.segs.entered = e.tier.JournalAdvanced
	v.destage = destage.New(&v.env, destageHost{v}, v.home, e.destage, v.outlet.lanes, settingsOf(cfg.Name, cfg.recorded(), cfg.Compress))
	v.integrity = integrity.New(&v.env, integrityHost{v}, v.home, v.destage, &e.integrity)
	v.integrity.SetNeedsObject(eff.Flush == Object)
	parts := gc.Parts{Home: v.home, Tier: v.tier, Destage: v.destage, Integrity: v.integrity}
	collection := e.opt.Collection.forBucket(cfg.Bucket, e.opt.Scrub)
	v.gc, v.prices = gc.New(&v.env, gcHost{v}, parts, v.outlet.slots, collection), collection.Prices

	v.budget.limit, v.budget.ramp = e.budgetOf(cfg), rampMax
	v.queueing.limit, v.pacing.turn.limit = 1, 1
	v.window.init()
	v.budget.inLine = v.destage.Wake // there is a reason now not to wait for more records
	return v, nil
}

// Drain brings everything that is acknowledged to the object store and gives the journal's
// segments back. It waits until ctx ends. With ErrKept the first was done and the second was not.
func (e *Engine) Drain(ctx context.Context) error {
	e.mu.Lock()
	e.draining = true
	e.mu.Unlock()
	defer func() {
		e.mu.Lock()
		e.draining = false
		e.mu.Unlock()
	}()
	var errs []error
	for _, id := range e.Orphans() {
		errs = append(errs, fmt.Errorf("volume %s is not open: its writes are in the journal only", id))
	}
	e.destage.WakeBacklog()
	for _, v := range e.all() {
		if err := v.Wait(ctx, Object); err != nil && !errors.Is(err, ErrStandby) { // another node sees to that
			errs = append(errs, fmt.Errorf("volume %s: %w", v.Status().Config.Name, err))
		}
	}
	if errs != nil {
		return errors.Join(errs...)
	}
	err := e.reclaim(ctx) // a full journal has no room for the end of a segment
	if err == nil {
		e.tier.AwaitCleaner(ctx)
		err = e.journal.Seal(ctx)
	}
	if err == nil {
		err = e.reclaim(ctx)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrKept, err)
	}
	e.finishCheckpoints(ctx)
	return nil
}

// Close stops taking commands, journals everything that was accepted, and returns. It
// destages nothing: what is dirty stays in the journal.
func (e *Engine) Close(ctx context.Context) error {
	e.mu.Lock()
	if e.closed {
		e.mu.Unlock()
		return nil
	}
	e.closed = true
	for _, v := range e.readers {
		v.close()
	}
	followers := slices.Collect(maps.Values(e.followers))
	e.mu.Unlock()
	defer context.AfterFunc(ctx, e.journal.GiveUp)()
	for _, f := range followers {
		f.Close()
	}
	var served []*Volume
	for _, v := range e.all() {
		if v.serving() == nil {
			served = append(served, v)
		}
		v.close()
	}
	e.cancel()
	for _, v := range e.all() {
		select {
		case <-v.ended:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	<-e.space.done
	var errs []error
	if err := e.markClean(ctx); err != nil { // the last record: all that was submitted comes before it
		errs = append(errs, err)
	}
	_ = saveEach(served, func(v *Volume) error { v.saveJournalEnd(ctx); return nil }) // it logs its failures
	errs = append(errs, e.release())
	return errors.Join(errs...)
}

// release closes what is open.
func (e *Engine) release() error {
	e.cancel()
	e.term.End()
	var errs []error
	if e.home.Layers != nil {
		e.home.Layers.Close()
	}
	if e.tier != nil {
		errs = append(errs, e.tier.Close())
	}
	if e.journal != nil {
		errs = append(errs, e.journal.Close())
	}
	if e.store != nil && e.opt.HomeStore == nil {
		errs = append(errs, e.store.Close())
	}
	if e.arena != nil {
		errs = append(errs, e.arena.Close())
	}
	if e.readArena != nil {
		errs = append(errs, e.readArena.Close())
	}
	return errors.Join(errs...)
}
