package volume

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/charts"
	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/gateway/internal/health"
	"github.com/isergate/isergate/gateway/internal/repoint"
	"github.com/isergate/isergate/gateway/internal/timing"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/siteclock"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/objectstore/volumelog"
)

var errStopping = api.Errorf(api.CodeUnavailable, "the gateway is stopping; unfinished work resumes at its next start")

// Options of a Set.
type Options struct {
	Witness bool // the node has no read cache, and pins nothing

	Catalog   catalog.Store
	Ownership Ownership
	Engine    *cache.Engine
	Buckets   *buckets.Set
	Routes    *repoint.Routes
	Mirrors   func(volume uuid.UUID, bucket string) []api.VolumeMirror // may be nil
	Keys      *volumelog.KeyRing
	DataDir   string
	// DataInMemory and JournalInMemory weaken the contract: see cache.Media.
	DataInMemory, JournalInMemory bool
	// FollowLevel, if set, is given each committed catalogue before the volumes are.
	FollowLevel func(*catalog.State)
	// FollowSettings, if set, is called likewise, and told whether the catalogue is current.
	FollowSettings func(current bool)
	// Publish presents a catalogue to initiators. Only the named targets have changed.
	Publish func(state catalog.State, targets []string, unitOf func(uuid.UUID) *scsi.LogicalUnit)
	Ledger  *health.Ledger
	Timings *timing.Board
	// ReadCacheBytes is the configured size of the read cache.
	ReadCacheBytes int64
	// NodeName returns the name of the node with an ID.
	NodeName func(id string) string
	// Assess adds what the cluster knows to the description of a volume.
	Assess     func(*api.Volume)
	Events     *events.Log
	Registerer prometheus.Registerer
	Logger     *slog.Logger
	Jobs       *jobs.Scheduler
	// Clock dates what the deletion delay defers. It may be nil.
	Clock *siteclock.Clock
	// NoVolumeHistograms keeps one latency histogram per operation for all volumes together.
	NoVolumeHistograms bool
	// DeletionDelay is how long a deleted volume stays after its last hold has ended. It may be nil.
	DeletionDelay func() time.Duration
}

// Set is the volumes of a node.
//
// Lock order: reconciling, Volume.settings, then mu or Volume.mu.
type Set struct {
	// Flatten flattens the clone with the given UUID. Set it before the first Reconcile.
	Flatten func(context.Context, string) (api.Volume, error)

	opt    Options
	stats  *statsVecs
	charts charts.Recorder

	ctx     context.Context // of the jobs, and of Go
	cancel  context.CancelFunc
	term    *jobs.Term // each volume has one below it
	workers sync.WaitGroup

	importing runningImports

	trashed, locked marks      // for the countdown, and for Locked
	listingLocked   sync.Mutex // held while Locked has taken the marks

	flattening fair.Mutex // one automatic flatten at a time
	pins       pinChecks

	reconciling sync.Mutex // one Reconcile at a time; guards applied
	applied     View
	started     sync.Once // at the end of the first Reconcile

	mu       sync.RWMutex // guards what follows
	volumes  map[uuid.UUID]*Volume
	leaving  map[uuid.UUID]*Volume // no longer listed, and not dropped yet
	adding   map[uuid.UUID]string  // names of volumes that are being created or restored
	invalid  []uuid.UUID           // the next Reconcile applies these even if their entries are unchanged
	changed  chan struct{}
	watchers []*jobs.Task

	snapshots map[uuid.UUID]*snapshotUnit // the mapped ones, by catalog.LUN.Unit
}

// NewSet returns an empty set; Start fills it.
func NewSet(o Options) *Set {
	s := &Set{
		opt: o, stats: newStatsVecs(o.Registerer, !o.NoVolumeHistograms), changed: make(chan struct{}),
		volumes: map[uuid.UUID]*Volume{}, leaving: map[uuid.UUID]*Volume{}, adding: map[uuid.UUID]string{},
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.term = o.Jobs.Begin(s.ctx, jobs.Subject{})
	s.scheduleSamples()
	s.scheduleCountdown()
	s.term.Tick(recheckPins, s.recheckPins)
	return s
}

// Start applies the catalogue, and returns when each volume is open or has failed to open.
func (s *Set) Start(ctx context.Context) error {
	s.Reconcile()
	for _, v := range s.All() {
		if err := s.await(ctx, v.attempted); err != nil {
			return err
		}
	}
	return nil
}

// Stop interrupts the reconciler. Unfinished work resumes at the next start.
func (s *Set) Stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cancel()
}

// Wait returns when the work that Stop interrupted has ended.
func (s *Set) Wait() {
	s.term.End()
	s.workers.Wait()
}

// Go runs f in the background, unless the set is stopped. Its context ends at Stop.
func (s *Set) Go(f func(context.Context)) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.ctx.Err() == nil {
		s.workers.Go(func() { f(s.ctx) })
	}
}

// Get returns a volume, or nil.
func (s *Set) Get(id uuid.UUID) *Volume {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.volumes[id]
}

// All returns the volumes in no order.
func (s *Set) All() []*Volume {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.Collect(maps.Values(s.volumes))
}

// Engine returns the engine's volume, or nil if it is not open on this node.
func (s *Set) Engine(id uuid.UUID) *cache.Volume {
	if v := s.Get(id); v != nil {
		return v.Engine()
	}
	return nil
}

func (s *Set) unit(id uuid.UUID) *scsi.LogicalUnit {
	if v := s.Get(id); v != nil {
		return v.Unit
	}
	if u := s.snapshotUnit(id); u != nil {
		return u.unit
	}
	return nil
}

// Changed returns a channel that is closed when the reconciler next makes progress.
func (s *Set) Changed() <-chan struct{} {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.changed
}

// Watch raises task whenever the reconciler makes progress.
func (s *Set) Watch(task *jobs.Task) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watchers = append(s.watchers, task)
}

func (s *Set) notify() {
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.changed)
	s.changed = make(chan struct{})
	for _, task := range s.watchers {
		task.Raise()
	}
}

// await waits for the reconciler until done reports true.
func (s *Set) await(ctx context.Context, done func() bool) error {
	for changed := s.Changed(); !done(); changed = s.Changed() {
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		case <-s.ctx.Done():
			return errStopping
		}
	}
	return nil
}

// OnServing tells the set that the engine has begun to serve a volume. It does not block.
func (s *Set) OnServing(id uuid.UUID) {
	if v := s.Get(id); v != nil {
		v.tidied.Store(false)
		v.chores.Retry()
		v.flattening.Retry()
		v.wake()
	}
}

// OnEvent records an event of the engine and acts on it. It does not block.
func (s *Set) OnEvent(e cache.Event) {
	v := s.Get(e.Volume)
	if v == nil {
		s.opt.Events.Add(e)
		return
	}
	if e.Type == "volume_fenced" {
		state := s.opt.Catalog.State()
		if e.Text += ": " + takeBack(&state, v.Entry(), e.Text); state.Standby.Role == catalog.Publishing {
			e.Text = "another site has taken over volume " + v.Name() + `: see "isergate problem list"`
		}
	}
	if v.purging() && (e.Type == "volume_fenced" || e.Type == "volume_failed" || e.Type == "writes_lost") {
		return // the purge has fenced it, or deleted its data
	}
	switch e.Type {
	case "writes_lost":
		s.opt.Ledger.RecordLoss(e.Volume, e.Time, e.Text)
	case "destage_failing", "collection_failing", "contract_unmet", "contract_degraded":
		e.Text = s.opt.Buckets.Simplify(v.Entry().Bucket, e.Text)
	}
	s.opt.Events.Add(e)
	switch e.Type {
	case "volume_locked":
		s.locked.add(v.ID)
	case "volume_failed":
		if isSetBack(e.Text) {
			return // every replica has the same log, so the volume stays here and shows the reason
		}
		v.wake() // the copy may have to be replaced
		s.Go(func(ctx context.Context) {
			if engine := v.Engine(); engine == nil || engine.Status().State == cache.StateFailed { // not replaced yet
				v.Copy.Fail(ctx, errors.New(e.Text))
			}
		})
	case "contract_degraded", "contract_met":
		v.contractChanged()
	}
}
