package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	parallelSyncs  = 16 // volumes that catch up at a time
	parallelScrubs = 2
	parallelPuts   = 64
	// failingAfter is the lag from which a volume's error is shown. Most pass with a retry.
	failingAfter = 10 * time.Second
)

// ErrNotMirrored means that this node does not upload the volume to the mirror's source.
var ErrNotMirrored = errors.New("this node does not upload the volume to the mirrored bucket")

// Config describes a mirror.
type Config struct {
	Name     string
	From, To objectstore.Bucket // From is not tapped. The caller closes both
	// DeleteAfter is how long the mirror keeps what the gateway has deleted from the source.
	DeleteAfter time.Duration
	// Secret authenticates the records of deletions. All nodes use the same.
	Secret []byte
	// Rate, if set, returns the most bytes per second that this node may put to To, or 0 for no limit.
	// It is called often, with no lock held.
	Rate func() int64
	// Duty, if set, returns the site's present duty. It is called with no lock held.
	Duty func() Duty
	// Imports, if set, returns the volumes that other nodes are importing. Such a node stores a record
	// before and after the data, which the owner's tap does not see. It is called with no lock held.
	Imports func() []uuid.UUID
	// Rules, if set, reads the lifecycle rules of To.
	Rules func(context.Context) (objectstore.Retention, error)
	// Conditions, if set, returns an error while To is known to lack conditional writes. It is called
	// with each probe; leads is true on one node of the site.
	Conditions func(ctx context.Context, leads bool) error
	// Explain, if set, describes a job's error without the mirror's keys. It is called with no lock held.
	Explain func(*Mirror, error) string
}

// Duty is how much of a mirror's work falls to this site.
type Duty int

// The duties. Under each, the site records its own deletions.
const (
	Full     Duty = iota
	CopyOnly      // it copies its own volumes, and another site deletes
	Inactive      // it makes no request
)

func (m *Mirror) duty() Duty {
	if m.Duty == nil {
		return Full
	}
	return m.Duty()
}

// leads reports whether this node does the work that belongs to no volume.
func (m *Mirror) leads() bool { return m.duty() == Full && m.set.opt.Leader() }

// State is the state of a volume in a mirror.
type State string

// The states.
const (
	Unknown  State = "unknown"  // this node has not opened the volume's log
	Syncing  State = "syncing"  // the first copy, or a comparison with the source
	Current  State = "current"  // each upload is repeated as it happens
	Failing  State = "failing"  // it is retried
	Diverged State = "diverged" // the volume has another history there, and is left alone
)

// Status describes a volume in a mirror.
type Status struct {
	State State
	// LSN is the watermark: a restore from the mirror reaches at least this write. It is 0 until the
	// owner has compared the buckets once.
	LSN  uint64
	Time time.Time // of LSN
	// Lag is the age of the oldest upload that the mirror may lack, or of the ownership if that is less.
	Lag time.Duration
	Err error // why it is Failing or Diverged
}

// Mirror is one mirror on one node. Its methods may be called concurrently.
type Mirror struct {
	Config
	// Uploaded counts the bytes put to the mirror, and Downloaded those of them that were read from
	// the source. Repaired counts the mirror's corrupt objects that were replaced.
	Uploaded, Downloaded, Repaired atomic.Int64

	set    *Set
	mu     *sync.Mutex // the set's
	source string      // the URL of From
	pair   volumelog.Pair
	log    *slog.Logger
	urgent atomic.Int64 // calls of Hold that wait for the mirror; they lift its limits

	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
	term    *jobs.Term
	tasks   tasks
	beats   heartbeats

	syncs, scrubs, downloads *semaphore.Weighted
	polling                  sync.Mutex // orders the calls of reconcile

	// Guarded by mu.
	condition
	streams    map[uuid.UUID]*stream
	held       map[uuid.UUID]int
	queued     int                // uploads in all streams
	kept       int64              // bytes of their bodies
	nonce      string             // of the marker; empty until it has been read
	down       error              // why the last probe failed
	rescan     bool               // the source must be searched for deleted volumes again
	orphans    map[uuid.UUID]bool // deleted volumes to be copied
	unrecorded []*deletion
	ledger     ledger
	active     bool      // the duty is not Inactive
	rule       string    // the lifecycle rule that endangers the mirror's objects
	withheld   []string  // a line for each purge that was not passed on
	rulesRead  bool      // rule is the store's answer
	rulesAsked time.Time // when a probe last got an answer
	rulesErr   error     // of the last probe that asked; the audit reports it
	swept      bool      // withheld is the result of a sweep
}

func newMirror(s *Set, c Config) *Mirror {
	m := &Mirror{
		Config: c, set: s, mu: &s.mu, source: c.From.URL(), log: s.opt.Logger.With("mirror", c.Name),
		syncs: semaphore.NewWeighted(parallelSyncs), scrubs: semaphore.NewWeighted(parallelScrubs), downloads: semaphore.NewWeighted(s.opt.MemoryBytes / 2),
		ledger:  ledger{puts: map[string]time.Time{}},
		streams: map[uuid.UUID]*stream{}, held: map[uuid.UUID]int{}, orphans: map[uuid.UUID]bool{},
	}
	m.ctx, m.cancel = context.WithCancel(asMirror(s.ctx))
	m.term = s.opt.Jobs.Begin(m.ctx, jobs.Subject{Mirror: c.Name})
	to := noted{objectstore.WithLimit(c.To, parallelPuts), m}
	m.pair = volumelog.Pair{From: cached{c.From, m}, To: to, Owned: s.opt.Listed, Reserve: m.reserve, KeepsPins: s.opt.Level5, Compared: new(volumelog.Comparisons)}
	m.pair.Pace = fair.NewPacer(m.rate).Charge
	return m
}

// asMirror returns a context whose requests count as a mirror's.
func asMirror(ctx context.Context) context.Context { return meter.WithJob(ctx, meter.Mirror) }

// goLocked runs f in the background, unless the mirror has stopped.
func (m *Mirror) goLocked(f func()) bool {
	if m.ctx.Err() != nil {
		return false
	}
	m.running.Go(f)
	return true
}

// canKeepLocked reports whether an upload fits in the mirror's share of the memory, and in the whole:
// another mirror may still hold the larger share that it had before this one was added.
func (m *Mirror) canKeepLocked(bytes int64) bool {
	all, limit := bytes, m.set.opt.MemoryBytes
	for _, other := range m.set.mirrors {
		all += other.kept
	}
	return all <= limit && (m.kept+bytes)*int64(len(m.set.mirrors)) <= limit
}

// reconcile gives each volume that this node uploads a stream for its epoch, and ends all others.
func (m *Mirror) reconcile() {
	m.polling.Lock()
	defer m.polling.Unlock()
	type ownership struct {
		volumelog.Uploaded
		by Volume
	}
	owned, active := map[uuid.UUID]ownership{}, m.duty() != Inactive
	for _, v := range m.set.opt.Volumes() {
		if u := v.Uploaded(); active && u.Writer != (volumelog.Identity{}) && v.BucketURL() == m.source {
			owned[v.ID()] = ownership{u, v}
		}
	}
	var imports []uuid.UUID
	if m.Imports != nil {
		imports = m.Imports()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.active != active {
		m.active, m.down, m.nonce, m.withheld = active, nil, "", nil
		m.forgetLocked() // another site changes the mirror while this one is inactive
		m.tasks.probe.Retry()
		m.tasks.duties.Raise()
		m.broadcast()
	}
	if len(m.orphans) > 0 { // some wait for the end of their streams
		m.tasks.orphans.Raise()
	}
	for id, s := range m.streams {
		if owned[id].Writer != s.writer {
			s.endLocked()
		}
	}
	for id, u := range owned {
		switch s := m.streams[id]; {
		case s == nil:
			s = &stream{m: m, id: id, owner: u.by, epoch: u.Epoch, generation: u.Generation, writer: u.Writer, behind: time.Now()}
			m.streams[id], s.importing = s, slices.Contains(imports, id)
			s.resyncLocked()
			m.broadcast()
		case s.importing && !slices.Contains(imports, id):
			s.importing = false
			s.resyncLocked()
		case !s.running && !s.stale && len(s.queue) == 0 && s.end.Before(u.Position):
			s.resyncLocked() // an upload has bypassed the tap
		}
	}
}

// Err returns why the mirror's bucket is unreachable from this node, or nil.
func (m *Mirror) Err() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.down
}

// Unreachable returns a lasting Err if this node leads, and has no volume whose Status shows it.
func (m *Mirror) Unreachable() error {
	probe, leads := m.tasks.probe.Status(), m.leads()
	m.mu.Lock()
	defer m.mu.Unlock()
	if probe.Lasting && leads && len(m.streams) == 0 {
		return probe.Err
	}
	return nil
}

// Warnings returns the lifecycle rule that endangers the mirror's objects, if there is one, and a
// line for each purge that this node has not passed on. It makes no request.
func (m *Mirror) Warnings() (rule string, withheld []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.rule, m.withheld
}

// Unchecked reports which results of Warnings this node has yet to find out.
func (m *Mirror) Unchecked() (rule, withheld bool) {
	leads := m.leads()
	m.mu.Lock()
	defer m.mu.Unlock()
	return !m.rulesRead, leads && !m.swept
}

// Archived returns the volumes of which this node has found archived objects in the mirror.
func (m *Mirror) Archived() (ids []uuid.UUID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, s := range m.streams {
		if s.archived != nil && !s.ended {
			ids = append(ids, id)
		}
	}
	return ids
}

// Readable reports whether this node has read all of a volume in the mirror, and found nothing archived.
func (m *Mirror) Readable(id uuid.UUID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.streams[id]
	return s != nil && s.readable && !s.ended
}

// Status describes a volume that this node owns. It makes no request.
func (m *Mirror) Status(id uuid.UUID) Status {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.streams[id]
	if s == nil || s.ended {
		return Status{State: Unknown, Err: m.down}
	}
	out := Status{State: Current, LSN: s.lsn, Time: s.time, Err: cmp.Or(m.down, s.err)}
	if !s.behind.IsZero() {
		out.Lag = time.Since(s.behind)
	}
	switch {
	case s.diverged():
		return Status{State: Diverged, Lag: out.Lag, Err: s.err}
	case m.down != nil, s.err != nil && out.Lag >= failingAfter:
		out.State = Failing
	case s.archived != nil:
		out.State, out.Err = Failing, s.archived
	case s.stale || s.syncing || s.err != nil:
		out.State, out.Err = Syncing, nil
	}
	return out
}

// Wait returns when it has read in the mirror that it has all that this node had uploaded of the
// volumes at the call. It waits through outages, and for a volume's log to be opened. It returns
// volumelog.ErrDiverged and objectstore.ErrArchived at once.
func (m *Mirror) Wait(ctx context.Context, ids ...uuid.UUID) error { return m.wait(ctx, ids, true) }

// WaitSent is Wait without the check in the mirror, whose repairs a later Verify would not count.
func (m *Mirror) WaitSent(ctx context.Context, ids ...uuid.UUID) error {
	return m.wait(ctx, ids, false)
}

func (m *Mirror) wait(ctx context.Context, ids []uuid.UUID, confirm bool) error {
	ctx = asMirror(ctx)
	m.reconcile()
	_ = m.checkMarker(ctx) // the bucket may have been emptied; the streams wait out a failure
	goals := map[*stream]uint64{}
	m.mu.Lock()
	for _, id := range ids {
		if s := m.streams[id]; s != nil {
			goals[s] = s.uploads
			if s.refused {
				s.interruptBackoffLocked() // the operator may have repaired the copy
			}
		}
	}
	m.mu.Unlock()
	for retry := backoff.New(100*time.Millisecond, 10*time.Second); ; {
		var err error
		m.mu.Lock()
		for i := 0; i < len(ids) && err == nil; i++ {
			err = m.waitLocked(ctx, ids[i], goals)
		}
		m.mu.Unlock()
		if err != nil || !confirm {
			return err
		}
		if ids, err = m.confirm(ctx, ids); err == nil {
			return nil
		} else if stopped := cmp.Or(m.ctx.Err(), retry.Wait(ctx)); stopped != nil {
			return fmt.Errorf("%v: %w", err, stopped)
		}
	}
}

// confirm checks the watermarks of volumes in the mirror, and returns those that have failed.
func (m *Mirror) confirm(ctx context.Context, ids []uuid.UUID) (failed []uuid.UUID, err error) {
	if err := m.confirmPuts(ctx); err != nil {
		return ids, err
	}
	if err := m.checkMarks(ctx); err != nil {
		return ids, err
	}
	var checks errgroup.Group
	checks.SetLimit(parallelSyncs)
	for _, id := range ids {
		checks.Go(func() error {
			err := m.checkReceipt(ctx, id)
			if err != nil {
				m.mu.Lock()
				defer m.mu.Unlock()
				failed = append(failed, id)
			}
			return err
		})
	}
	err = checks.Wait()
	return failed, err
}

func (m *Mirror) waitLocked(ctx context.Context, id uuid.UUID, goals map[*stream]uint64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.ctx, cancel)()
	var s *stream
	err := m.await(ctx, m.mu, func() bool {
		s = m.streams[id]
		return s != nil && !s.ended && (s.diverged() && !s.running || s.copied >= max(goals[s], s.floor))
	})
	switch {
	case err == nil && s.diverged():
		return s.err
	case err == nil:
		return s.archived
	case m.ctx.Err() != nil:
		return errors.New("the mirror was stopped")
	case s == nil:
		return fmt.Errorf("%w: %w", ErrNotMirrored, err)
	case cmp.Or(m.down, s.err) != nil:
		return fmt.Errorf("%w: %w", cmp.Or(m.down, s.err), err)
	}
	return err
}

// Verified counts the objects of a Verify.
type Verified struct {
	Read     int64
	Replaced int64 // they were corrupt
	Copied   int64 // the mirror lacked them; an upload during the comparison can be among them
}

// Verify compares a volume with the source, reads all of it in the mirror, and repairs that.
func (m *Mirror) Verify(ctx context.Context, id uuid.UUID) (v Verified, err error) {
	m.reconcile()
	m.mu.Lock()
	s := cmp.Or(m.streams[id], new(stream))
	filled, replaced := s.filled, s.replaced
	m.mu.Unlock()
	if err = m.verify(ctx, id, false, func(volumelog.Position) bool { v.Read++; return true }); err == nil {
		m.tasks.scrubs.ask(id, nil)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	v.Copied, v.Replaced = s.filled-filled, s.replaced-replaced
	return v, err
}

// scrub is one volume's part of the job "mirror-scrub".
func (m *Mirror) scrub(ctx context.Context, id uuid.UUID, selected func(volumelog.Position) bool) error {
	if !m.set.opt.LivesIn(id, m.source) {
		return nil
	}
	repair, err := m.repairRecords(ctx, id), m.verify(ctx, id, true, selected)
	if errors.Is(err, objectstore.ErrArchived) || m.Status(id).State == Diverged { // Status reports those
		return nil
	}
	return cmp.Or(err, repair)
}

func (m *Mirror) repairRecords(ctx context.Context, id uuid.UUID) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return m.pair.RepairRecords(ctx, id)
}

func (m *Mirror) verify(ctx context.Context, id uuid.UUID, scrub bool, selected func(volumelog.Position) bool) error {
	read, job := m.pair.Verify, meter.Verify
	if scrub {
		read, job = m.pair.Scrub, meter.Scrub
	}
	m.mu.Lock()
	if s := m.streams[id]; s != nil && s.archived != nil && scrub { // only a full pass can clear it
		read, selected = m.pair.Verify, func(volumelog.Position) bool { return true }
	}
	m.mu.Unlock()
	if err := m.scrubs.Acquire(ctx, 1); err != nil {
		return err
	}
	// First, because a sync cannot get past a corrupt header.
	repaired, err := read(meter.WithJob(ctx, job), id, selected)
	m.scrubs.Release(1)
	m.noteRepairs(id, repaired)
	m.mu.Lock()
	defer m.mu.Unlock()
	if s := m.streams[id]; s != nil {
		if s.replaced += int64(repaired); err == nil || errors.Is(err, objectstore.ErrArchived) {
			s.archived, s.readable = err, err == nil && (s.readable || s.archived != nil || !scrub)
		}
		s.requested = s.requested || !scrub
		s.resyncLocked()
	}
	if err != nil || scrub {
		return err
	}
	return m.waitLocked(ctx, id, nil)
}

func (m *Mirror) noteRepairs(id uuid.UUID, n int) {
	if n > 0 {
		m.Repaired.Add(int64(n))
		m.set.opt.Event("warning", "mirror_repaired", id, fmt.Sprintf("corrupt objects replaced in mirror %s: %d", m.Name, n))
	}
}

// Hold stops work on a volume until release is called, so that the caller can change its copy. It
// first lets the mirror finish what it can: until it is current, fails, or ctx ends. The rate does not
// apply meanwhile, because the source may be lost and the queue the only copy.
func (m *Mirror) Hold(ctx context.Context, id uuid.UUID) (release func()) {
	m.urgent.Add(1)
	defer m.urgent.Add(-1)
	m.reconcile()
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.streams[id]
	if s != nil {
		goal, failures := s.uploads, s.failures
		s.interruptBackoffLocked()
		_ = m.await(ctx, m.mu, func() bool { return !s.running || s.copied >= goal || s.failures > failures || m.down != nil })
	}
	m.held[id]++
	if s = m.streams[id]; s != nil {
		s.interruptLocked()
		_ = m.await(context.WithoutCancel(ctx), m.mu, func() bool { return !s.running })
	}
	return sync.OnceFunc(func() {
		m.reconcile() // the volume may have left the source
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.held[id]--; m.held[id] == 0 {
			delete(m.held, id)
		}
		if s := m.streams[id]; s != nil {
			s.startLocked()
		}
	})
}

// cached is the source. It serves whole objects from the queues where it can.
type cached struct {
	objectstore.Bucket
	m *Mirror
}

func (b cached) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	if body := b.m.queuedBody(key); body != nil && int64(len(body)) <= limit {
		return append([]byte(nil), body...), nil
	}
	body, err := b.Bucket.Get(ctx, key, limit)
	b.m.Downloaded.Add(int64(len(body)))
	return body, err
}

func (m *Mirror) queuedBody(key string) []byte {
	id := volumelog.ParseKey(key).Volume
	m.mu.Lock()
	defer m.mu.Unlock()
	if s := m.streams[id]; s != nil && s.syncing {
		if u := s.findLocked(key); u != nil {
			return u.body
		}
	}
	return nil
}
