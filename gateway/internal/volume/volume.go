package volume

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/diagnosis"
	"github.com/isergate/isergate/gateway/internal/writecache"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/iser/scsi"
)

// Volume is one volume of the catalogue as this node has it.
type Volume struct {
	ID         uuid.UUID
	Unit       *scsi.LogicalUnit
	Copy       Copy
	WriteCache *writecache.Tracker

	set       *Set
	blockSize int32
	size      atomic.Int64 // bytes; only grows
	entry     atomic.Pointer[catalog.Volume]
	engine    atomic.Pointer[cache.Volume]
	stats     atomic.Pointer[volumeStats]
	traffic   [ops]traffic
	history   history
	recent    diagnosis.Window
	observed  cacheUse  // only ObserveOwned uses it
	chartDue  time.Time // only the sampling uses it
	listed    time.Time // when this process learned of the volume

	term                  *jobs.Term // ends once the volume is dropped
	worker, chores        jobs.Task
	flattening, releasing rareTask

	unlisted     atomic.Bool // the catalogue no longer lists the volume
	dropped      atomic.Bool // and the worker has finished
	policyFailed atomic.Bool // the worker repeats applySettings

	// Only the worker uses these.
	previous   *Volume   // of the same UUID, until it is dropped
	dropping   bool      // a drop has begun and not finished
	tombstoned bool      // the bucket marks the volume as purged
	pinFailed  bool      // and was reported
	yielded    time.Time // when it last asked another node to take over

	settings fair.Mutex // held while the engine and the catalogue may disagree on a setting
	pinning  fair.Mutex // the same for Pinned

	settingHistory fair.Mutex // held from reading the history window until it is changed
	storingHolds   fair.Mutex // held from reading the holds in the catalogue until they are journaled

	deletingSnapshot fair.Mutex               // held from the check for mappings until the snapshot is gone
	rollingBack      atomic.Bool              // set before a rollback's mark is committed
	rollback         atomic.Pointer[rollback] // set after that

	passes passes

	cloning        sync.Map    // the names of the temporary snapshots in use
	tidied         atomic.Bool // see tidy
	tidiedRetained int         // only tidy uses it
	choresDue      time.Time   // only housekeeping uses it

	mu        sync.Mutex // guards what follows
	opened    bool       // the worker has tried to open the volume
	openErr   error
	deletion  *deletion // the attempt in progress
	deleteErr error     // of the last attempt
}

// rareTask is the task of a job that most volumes never need. It is added on its first request.
type rareTask struct {
	jobs.Task
	added sync.Once
}

func (t *rareTask) request(term *jobs.Term, job jobs.Job) {
	t.Raise()
	t.added.Do(func() { term.Add(&t.Task, job) })
}

func (s *Set) newVolume(entry catalog.Volume) (*Volume, error) {
	v := &Volume{
		ID: entry.ID, WriteCache: writecache.New(s.opt.Catalog, &entry),
		set: s, blockSize: entry.BlockSize, listed: time.Now(),
	}
	v.size.Store(entry.SizeBytes)
	v.entry.Store(&entry)
	v.observeBucket()
	v.stats.Store(s.stats.of(&entry))
	v.term = s.term.For(jobs.Subject{Volume: v.ID.String()})
	v.Copy = s.opt.Ownership.Bind(v)
	options := scsi.Options{
		Medium:       v.Medium(),
		Identity:     identity(&entry),
		Reservations: v,
		CacheTracker: v.WriteCache,
		Logger:       s.opt.Logger.With("volume", entry.Name),
	}
	v.Copy.Paths(&options)
	var err error
	if v.Unit, err = scsi.NewLogicalUnit(options); err == nil {
		v.Unit.SetLimits(scsi.Limits(entry.Limits))
	}
	return v, err
}

// Entry returns the catalogue entry that the reconciler saw last. It must not be modified.
func (v *Volume) Entry() *catalog.Volume { return v.entry.Load() }

func (v *Volume) setEntry(entry catalog.Volume) {
	v.WriteCache.Reconcile(&entry)
	if old := v.entry.Swap(&entry); old.Name != entry.Name || old.Trashed() != entry.Trashed() {
		v.set.stats.forget(old.Name)
		v.stats.Store(v.set.stats.of(&entry))
	}
	v.checkRollback()
	v.grow(entry.SizeBytes)
	v.Unit.SetUUID(identity(&entry).UUID) // a node that was cut off may miss a deletion and a restore
	v.Unit.SetLimits(scsi.Limits(entry.Limits))
}

// Name returns the volume's name.
func (v *Volume) Name() string { return v.Entry().Name }

// Medium returns the volume as its logical unit sees it.
func (v *Volume) Medium() scsi.Medium { return medium{v} }

// Engine returns the engine's volume, or nil while it is not open on this node.
func (v *Volume) Engine() *cache.Volume { return v.engine.Load() }

// OpenErr returns why the last attempt to open the volume failed, or nil.
func (v *Volume) OpenErr() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.openErr
}

// Served returns the engine's volume, or why there is none.
func (v *Volume) Served() (*cache.Volume, error) {
	if engine := v.Engine(); engine != nil {
		return engine, nil
	}
	return nil, api.Errorf(api.CodeUnavailable, "volume %s is not served: %s", v.Name(), v.Status().Reason)
}

// Status returns the state of the volume on this node.
func (v *Volume) Status() cache.Status {
	if engine := v.Engine(); engine != nil {
		s := engine.Status()
		if serves := s.State == cache.StateAvailable || s.State == cache.StateDegraded || s.State == cache.StateLocked; serves && !v.Copy.Owned(context.Background()) {
			s.State, s.Reason, s.ContractMet = cache.StateStandby, "no quorum: another node may be serving the volume", false
		}
		return s
	}
	s := cache.Status{
		State: cache.StateStandby, Reason: "this node has no replica of the volume, or has not opened it yet",
		Forecast: cache.Forecast{WriteRate: cache.Unknown, DestageRate: cache.Unknown, FullIn: cache.Unknown, DrainedIn: cache.Unknown},
	}
	if err := v.OpenErr(); err != nil {
		s.State, s.Reason = cache.StateFailed, err.Error()
	}
	return s
}

// Forwarded counts a command that another node has executed.
func (v *Volume) Forwarded(bytes int64, began time.Time, err error) {
	v.done(opForward, bytes, began, err)
}

// config returns what the engine opens a volume with.
func (s *Set) config(ctx context.Context, entry *catalog.Volume) (cache.VolumeConfig, error) {
	bucket, err := s.opt.Routes.Of(ctx, entry.ID, entry.Bucket)
	return cache.VolumeConfig{
		ID: entry.ID, Name: entry.Name, SizeBytes: entry.SizeBytes, BlockSize: entry.BlockSize,
		Policy: entry.Policy, DirtyBudget: entry.DirtyBudget, WriteThrough: entry.WriteThrough, Bucket: bucket,
		Compress: entry.Compress, Encrypt: entry.Encrypted, RecordedPolicy: recordedPolicy(entry),
	}, err
}
