package cache

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/gc"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/integrity"
	"github.com/isergate/isergate/cache/internal/tier"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Volume is one volume that this node owns. All methods may be called concurrently.
type Volume struct {
	e   *Engine
	id  uuid.UUID
	log *slog.Logger

	ctx    context.Context // ends with the volume's background work
	cancel context.CancelFunc

	size   atomic.Int64                // bytes; only grows
	policy atomic.Pointer[Policy]      // the effective one
	down   atomic.Pointer[work.Outage] // why nothing is served; nil while it is
	// offices counts how often this node began to serve a volume that several hold. A write that was begun in one does not take effect in another.
	offices     atomic.Uint64
	officeEpoch atomic.Uint64 // of the latest; set before offices counts it

	mu         sync.RWMutex // guards what follows; never held across I/O
	cfg        VolumeConfig
	epoch      uint64
	generation uint64
	dirty      *extent.Map // what is in the journal, or acknowledged at memory, and not at `object`
	unsynced   unsynced    // the payloads of what is in the dirty map and not in the journal
	next       LSN         // the last LSN given out
	unmet      unmet
	inflow     inflow

	began    LSN                // guarded by mu: the last before this epoch; what the bucket has above it is not ours
	identity volumelog.Identity // guarded by mu: of this epoch's writer
	renewing bool               // guarded by mu: the journal may lack the fence record of this epoch
	refused  bool               // guarded by mu: the bucket has refused this epoch
	fences   fenceRecords       // guarded by mu

	confirmed atomic.Bool // the bucket has accepted this log since it was read from the journal

	// The parts. Each reaches the volume only through its Host. See DESIGN.md.
	env       work.Env
	home      *home.Home
	tier      *tier.Tier
	destage   *destage.Destager
	integrity *integrity.Checker
	gc        *gc.Collector
	outlet    *outlet
	prices    func() gc.Prices // of the bucket; may be nil

	ended    chan struct{}      // closed when the volume's goroutine has ended, or will never start
	end      func()             // closes ended; may be called again
	endEpoch context.CancelFunc // of a standalone volume; set before its jobs start

	acked, local, quorum, object mark
	budget                       budget
	pacing                       pacing
	window                       uploadWindow
	queueing                     budget // held by the one write that waits for what volumes share

	replicated  bool               // several nodes hold the volume; what follows is of no use otherwise
	rep         Replicator         // set while mu was held, before anything is journaled
	role        *role              // guarded by mu
	term        context.Context    // guarded by mu: ends when the node may not answer for the volume any more. Commands wait for room until then
	endTerm     context.CancelFunc // guarded by mu; may be called again
	standing    Standing           // guarded by mu: the newest that the journal has
	lastOwner   uuid.UUID          // guarded by mu: node that began the newest epoch
	crashedIn   uint64             // see lostInCrash; set before the volume is registered
	endedEpoch  uint64             // guarded by mu: of the newest end record
	history     logHistory         // guarded by mu
	inFlight    inFlight
	commitPoint atomic.Uint64             // see Replica.SetCommitPoint
	committed   mark                      // synced on every in-sync replica; see quorum.go
	shortfall   atomic.Pointer[shortfall] // nil while enough replicas are in sync
	uncommitted uncommitted
	follower    following

	followed bool // the volume is that of a Follower

	lost atomic.Bool // acknowledged writes were lost and no flush has said so yet

	damaged damagedBlocks

	snaps snapshots
	segs  segments
	waits waitCounters

	relocations atomic.Uint64 // see Relocations
}

// over returns why the volume is not served any more; nil if it is, or will be.
func (v *Volume) over() error { return v.env.Stopped() }

// Spoiled reports whether the volume is out of service because what this node has of it, in its journal or home map, is damaged. Where other nodes have all of it, Engine.Forget and Engine.Replicate begin anew.
func (v *Volume) Spoiled() bool { return isLocalDamage(v.over()) }

// unmet describes the time during which the contract does not hold.
type unmet struct {
	since    time.Time // zero: the contract is met
	level    Level     // the highest level that is out of reach
	degraded bool      // writes are acknowledged below the level due, as policy says
	until    LSN       // the contract is met again once this LSN is at the level
	refused  refusal   // the latest write that found no room
}

// ID returns the volume's UUID.
func (v *Volume) ID() uuid.UUID { return v.id }

// serving returns nil, or why the volume is not served.
func (v *Volume) serving() error { return v.env.Serving() }

// stop takes the volume out of service for good and ends all waiting with err. The
// first reason stands; stop reports whether it was this one.
func (v *Volume) stop(state State, err error) bool {
	for {
		prev := v.down.Load()
		if prev != nil && prev.Final() {
			return false
		}
		if v.down.CompareAndSwap(prev, &work.Outage{State: work.State(state), Err: err}) {
			break
		}
	}
	v.acked.fail(err)
	v.local.fail(err)
	v.committed.fail(err)
	v.quorum.fail(err)
	v.object.fail(err)
	v.budget.fail(err)
	v.queueing.fail(err)
	v.destage.Notify()
	if state != StateClosed {
		v.event("error", "volume_"+string(state), err.Error())
	}
	return true
}

// serve ends the opening of a volume. If it was stopped meanwhile it stays so, and serve returns why.
func (v *Volume) serve() error {
	prev := v.down.Load()
	if prev != nil && prev.State == work.Opening && v.down.CompareAndSwap(prev, nil) {
		return nil
	}
	return v.serving()
}

// discard lets go of a volume whose opening failed: nothing works on it, and nobody waits for it.
func (v *Volume) discard() {
	v.stop(StateClosed, ErrClosed)
	v.cancel()
	v.end()
	if v.home.Map != nil {
		_ = v.home.CloseMap() // it only frees memory
	}
	v.e.unregister(v)
}

func (v *Volume) event(severity, kind, text string) {
	v.log.Log(context.Background(), map[string]slog.Level{"info": slog.LevelInfo, "warning": slog.LevelWarn, "error": slog.LevelError}[severity],
		"volume event", "type", kind, "text", text)
	v.e.opt.Events(Event{Time: time.Now(), Severity: severity, Type: kind, Volume: v.id, Text: text})
}

// Status returns a snapshot.
func (v *Volume) Status() Status {
	v.mu.RLock()
	failure := v.destage.Failure()
	s := Status{
		Config: v.cfg, Epoch: v.epoch, Generation: v.generation,
		ContractMet: v.unmet.since.IsZero(), LastObjectError: failure.Text(), DestageFailingSince: failure.Since,
	}
	level := v.unmet.level
	v.mu.RUnlock()
	if IsDiskFailure(failure.Err) { // the bucket is not to blame
		s.LastObjectError = ""
	}
	_, unreadable := v.JournalDamage()
	s.Config.SizeBytes = v.size.Load()
	s.Watermarks = Watermarks{Acked: v.acked.get(), Local: v.local.get(), Quorum: v.quorum.get(), Object: v.object.get()}
	s.DirtyBytes, s.DirtyBudgetBytes, _ = v.budget.usage()
	s.ObjectBytes = v.home.ObjectBytes.Load()
	s.OldestDirty = v.destage.Oldest()
	now := time.Now()
	s.Forecast = v.forecast(now)
	s.RecoveryPoint = cmp.Or(s.Config.Policy.RecoveryPoint, v.e.opt.MaxObjectAge)
	s.RecoveryPointMissedSince, s.RecoveryPointMisses = v.destage.Missed(now)
	o := v.down.Load()
	if o == nil {
		s.WritersSlowedSince = v.budget.slowedAt(now)
	}
	damage := v.integrity.Damage()
	if o == nil || o.State != work.Standby { // only the owner keeps it up to date
		s.BucketDamage = damage.Summary()
	}
	switch locked, short := v.home.Locked(), v.shortfall.Load(); {
	case locked != nil && (o == nil || o.State == work.Opening):
		s.State, s.Reason, s.ContractMet = StateLocked, locked.Error(), false
	case o != nil:
		s.State, s.Reason, s.ContractMet = State(o.State), o.Err.Error(), false
	case unreadable != nil:
		s.State, s.Reason, s.ContractMet = StateDegraded, unreadable.Error(), false
	case s.BucketDamage != "":
		s.State, s.Reason, s.ContractMet = StateDegraded, damage.Err().Error(), false
	case v.e.space.fileDeleted.Load():
		s.State, s.Reason, s.ContractMet = StateDegraded, outOfReach(Local, "a file of the journal was deleted"), false
	case !s.ContractMet:
		s.State, s.Reason = StateDegraded, outOfReach(level, v.obstacle(level, s.LastObjectError))
	case short != nil && s.Config.Policy.Flush >= Quorum: // no command has waited long yet
		s.State, s.Reason, s.ContractMet = StateAvailable, outOfReach(Quorum, short.String()), false
	default:
		s.State, s.Reason = StateAvailable, v.e.space.why() // soon no write can be taken
	}
	return s
}

// SetPolicy changes policy, dirty budget (0: the engine's default) and the
// write-through switch. A stronger level holds for commands that come in later. When `memory` is
// left, everything that was acknowledged there is in the journal when SetPolicy returns: whoever records the policy for
// the next start does so after it, and before it when `memory` is entered, so that an unclean stop is
// judged by a policy that may have lost writes if any was.
func (v *Volume) SetPolicy(p Policy, dirtyBudget int64, writeThrough bool) error {
	old, err := v.setPolicy(p, dirtyBudget, writeThrough)
	if err != nil {
		return err
	}
	now := v.policy.Load().Ack
	if v.replicated && now >= Quorum && v.policy.Load().OnUnmet != Degrade && v.committed.get().LSN < v.acked.get().LSN && v.serving() == nil {
		// The next owner judges by the policy what may have been lost.
		acked := v.acked.get().LSN
		v.hurry(acked)
		if err := v.committed.waitFor(v.ctx, v.e.opt.CommandWait, acked); err != nil {
			return fmt.Errorf("the policy is applied, but earlier writes have not reached quorum yet: %w", err)
		}
	}
	if old != Memory || now == Memory {
		return nil
	}
	err = work.Within(v.ctx, v.e.opt.CommandWait, func(ctx context.Context) error {
		return v.e.logOwn(ctx, v.id, note{Barrier: true}) // what was submitted before comes before it
	})
	if err != nil {
		return fmt.Errorf("the policy is applied, but earlier writes acknowledged at memory are not journaled yet: %w", err)
	}
	return nil
}

// setPolicy returns the level at which writes were acknowledged until now.
func (v *Volume) setPolicy(p Policy, dirtyBudget int64, writeThrough bool) (was Level, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	cfg := v.cfg
	cfg.Policy, cfg.DirtyBudget, cfg.WriteThrough = p, dirtyBudget, writeThrough
	cfg.SizeBytes = v.size.Load()
	if err := cfg.Validate(); err != nil {
		return 0, err
	}
	v.destage.ChangeSettings(func(s *destage.Settings) { *s = settingsOf(s.Name, cfg.recorded(), s.Compress) })
	v.integrity.SetNeedsObject(p.Flush == Object)
	v.cfg = cfg
	eff := p.Effective(writeThrough)
	old := v.policy.Swap(&eff)
	v.budget.setLimit(v.e.budgetOf(cfg))
	return old.Ack, nil
}

// Resize grows the volume to size bytes and returns once that is durable. A
// smaller size is refused.
func (v *Volume) Resize(ctx context.Context, size int64) error {
	if err := v.serving(); err != nil {
		return err
	}
	v.mu.RLock()
	cfg := v.cfg
	v.mu.RUnlock()
	now := v.size.Load()
	if size < now {
		return fmt.Errorf("volume %s is %d bytes and cannot shrink: %w", cfg.Name, now, ErrRange)
	}
	cfg.SizeBytes = size
	if err := cfg.Validate(); err != nil {
		return err
	}
	if size == now {
		return nil
	}
	if err := spaceError(v.tier.CheckResize(size)); err != nil {
		return fmt.Errorf("cannot grow a pinned volume: %w", err)
	}
	return v.logNote(ctx, note{Size: size})
}

// Wait is the persistence barrier: it returns once everything acknowledged before the
// call is at level. It waits until ctx ends, whatever the policy says. At level object it returns
// ErrBucketDamaged while the bucket is known to lack data of the volume.
func (v *Volume) Wait(ctx context.Context, level Level) error {
	if err := v.reachable(level); err != nil {
		return err
	}
	if o := v.down.Load(); o != nil && o.State != work.Opening {
		return o.Err
	}
	lsn := v.acked.get().LSN
	if level == Object {
		defer v.tier.AwaitFills(ctx)
		return v.awaitIntact(ctx, v.lastWrite(lsn))
	}
	if level == Quorum {
		return v.awaitQuorum(ctx, lsn)
	}
	if m := v.markOf(level); m != nil {
		v.hurry(lsn)
		return m.wait(ctx, lsn)
	}
	return nil
}

// Retire takes no command any more, those that are under way included, and returns when everything that was written is at `object`. If it does not get there, or undo is called, the volume is served as
// before. It must not be called twice at a time.
func (v *Volume) Retire(ctx context.Context) (undo func(), err error) {
	return v.quiesce(ctx, v.awaitRestorable)
}

// hurry has lsn synced now, if it was acknowledged from memory and waits for others in the journal.
func (v *Volume) hurry(lsn LSN) {
	if v.local.get().LSN < lsn {
		v.e.journal.Hurry()
	}
}

func (v *Volume) reachable(l Level) error {
	switch {
	case l == Quorum && !v.replicated:
		return fmt.Errorf("level quorum needs a cluster, and this node has none: use local or object")
	case l < Memory || l > Object:
		return fmt.Errorf("invalid persistence level %s", l)
	}
	return nil
}

// markOf returns the watermark of a level, nil for memory: what is acknowledged is
// there.
func (v *Volume) markOf(level Level) *mark {
	switch level {
	case Local:
		return &v.local
	case Quorum:
		return &v.quorum
	case Object:
		return &v.object
	}
	return nil
}

// Flush returns when everything acknowledged or readable before the call has reached the flush
// level. The first flush after acknowledged writes were lost returns ErrLostWrites, once.
func (v *Volume) Flush(ctx context.Context) error {
	if err := v.serving(); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err // the loss is reported to who hears of it
	}
	if err := v.ReportLoss(ctx); err != nil {
		return err
	}
	// What the journal has is readable before its writer has been answered.
	if err := v.reach(ctx, v.policy.Load().Flush, max(v.acked.get().LSN, v.local.get().LSN)); err != nil {
		return err
	}
	return v.current()
}

// ReportLoss returns ErrLostWrites, once, after acknowledged writes were lost. The caller must fail
// a command with it. Flush calls it.
func (v *Volume) ReportLoss(ctx context.Context) error {
	if !v.lost.Load() || v.serving() != nil {
		return nil
	}
	if err := ctx.Err(); err != nil {
		return err // an aborted command reports nothing
	}
	if v.lost.CompareAndSwap(true, false) {
		v.event("warning", "lost_writes_reported", "a flush or write was failed to report the loss")
		if err := v.logReported(ctx); err != nil {
			v.log.Warn("cannot record that the loss was reported; it will be reported again after a restart", "err", err)
		}
		return ErrLostWrites
	}
	return nil
}

// reach waits until lsn is at level, or for as long as the policy allows: then it
// returns the policy's error, or nil after it announced the degradation.
func (v *Volume) reach(ctx context.Context, level Level, lsn LSN) error {
	if level == Object {
		lsn = v.lastWrite(lsn)
	}
	return v.reachMark(ctx, v.markOf(level), level, lsn)
}

// reachCommit is reach for reads and notes, which only need every later owner to have lsn.
func (v *Volume) reachCommit(ctx context.Context, lsn LSN) error {
	return v.reachMark(ctx, &v.committed, Quorum, lsn)
}

// reachMark is reach for the watermark m. It reports a delay as one of level.
func (v *Volume) reachMark(ctx context.Context, m *mark, level Level, lsn LSN) error {
	if m == nil || m.get().LSN >= lsn && !v.hidden(level) {
		return nil
	}
	p := v.policy.Load()
	if level > Local && p.OnUnmet == Degrade && v.isDegraded(lsn) {
		return v.reach(ctx, Local, lsn) // below that there is nothing to stand on
	}
	if level == Object {
		v.destage.Urge(uint64(lsn))
	}
	v.hurry(lsn)
	waits := v.waits.of(level)
	defer waits.end(waits.begin())
	err := v.awaitLevel(ctx, m, level, v.e.opt.UnmetAfter, lsn)
	if err != context.DeadlineExceeded || ctx.Err() != nil {
		return err
	}
	switch p.OnUnmet {
	case Degrade:
		// Only what is above `local` can be left out: below it there is nothing to stand on.
		if level > Local && v.local.get().LSN >= lsn {
			v.contractUnmet(level, lsn, true)
			return nil
		}
	case Error:
		v.contractUnmet(level, lsn, false)
		return fmt.Errorf("level %s not reached in %s: %w", level, v.e.opt.UnmetAfter, ErrUnmet)
	}
	v.contractUnmet(level, lsn, false)
	err = v.awaitLevel(ctx, m, level, v.e.opt.CommandWait-v.e.opt.UnmetAfter, lsn)
	if err == context.DeadlineExceeded && ctx.Err() == nil {
		return fmt.Errorf("level %s not reached in %s: %w", level, v.e.opt.CommandWait, ErrBusy)
	}
	return err
}

// isDegraded reports whether writes are being acknowledged below the object level,
// and notes that lsn is one of them.
func (v *Volume) isDegraded(lsn LSN) bool {
	v.mu.RLock()
	degraded, until := v.unmet.degraded, v.unmet.until
	v.mu.RUnlock()
	if degraded && lsn > until {
		v.mu.Lock()
		degraded = v.unmet.degraded
		v.unmet.until = max(v.unmet.until, lsn)
		v.mu.Unlock()
	}
	return degraded
}

// obstacle is what keeps a level out of reach, as far as it is known: the journal's device before the object store, which nothing reaches past it. A
// level below `object` does not need the store, but room.
func (v *Volume) obstacle(level Level, objectErr string) string {
	if stalled := v.e.journal.Stalled(); stalled > v.e.opt.UnmetAfter/2 {
		return v.e.describeStall(stalled.Round(100 * time.Millisecond))
	}
	if short := v.shortfall.Load(); level == Quorum && short != nil {
		return short.String()
	}
	if level < Object && objectErr != "" {
		objectErr = "the dirty budget or the journal is full, and uploads are failing: " + objectErr
	}
	if s := v.integrity.Damage(); level == Object && s.Gap() {
		return cmp.Or(objectErr, s.Summary())
	}
	if why := cmp.Or(objectErr, v.e.space.why()); why != "" || level == Object {
		return why
	}
	if used, allowed := v.budget.allowance(); float64(used) >= rampStart*float64(allowed) {
		return "hosts write faster than the data is uploaded, so the volume has used its room for dirty data"
	}
	return ""
}

// outOfReach says why a level is not reached, as far as it is known.
func outOfReach(level Level, reason string) string {
	switch {
	case reason != "":
		return fmt.Sprintf("level %s is unavailable: %s", level, reason)
	case level == Object:
		return "level object is unavailable: the object store has not responded yet"
	case level == Quorum:
		return "level quorum is unavailable: too few replicas respond, or the dirty budget or the journal is full"
	}
	return fmt.Sprintf("level %s is unavailable: the journal device is unresponsive, or the dirty budget or the journal is full", level)
}

// contractUnmet notes, and announces once, that a level is out of reach.
func (v *Volume) contractUnmet(level Level, lsn LSN, degrade bool) {
	v.mu.Lock()
	begins, degrades := v.unmet.since.IsZero(), degrade && !v.unmet.degraded
	if begins {
		v.unmet.since = time.Now()
	}
	v.unmet.level = max(v.unmet.level, level)
	v.unmet.degraded = v.unmet.degraded || degrade
	v.unmet.until = max(v.unmet.until, lsn)
	v.mu.Unlock()
	if begins {
		v.event("error", "contract_unmet", outOfReach(level, v.obstacle(level, v.destage.Failure().Text())))
	}
	if degrades {
		v.event("error", "contract_degraded", fmt.Sprintf("writes are acknowledged at %s although the policy asks for %s", Local, level))
	}
}

// contractHeld begins the unmet interval of a volume whose writes a device holds that does not answer: there may be no other that could tell.
func (v *Volume) contractHeld() {
	if v.e.journal.Stalled() <= v.e.opt.UnmetAfter || v.serving() != nil {
		return
	}
	v.mu.RLock()
	held := v.next > v.local.get().LSN
	v.mu.RUnlock()
	if held {
		v.contractUnmet(Local, v.local.get().LSN, false)
	}
}

// contractIdle ends the unmet interval of a volume that nobody writes to, when a write would not have to wait any more: the
// device answers, and there is room. Where the object level was out of reach, its watermark tells.
func (v *Volume) contractIdle() {
	v.mu.RLock()
	unmet := v.unmet
	v.mu.RUnlock()
	if unmet.since.IsZero() || (unmet.level > Local && unmet.refused.at.IsZero()) || v.e.journal.Stalled() > v.e.opt.UnmetAfter/2 {
		return
	}
	used, limit, waiting := v.budget.usage()
	if waiting || used+blockBytes > limit || !v.e.journal.TryReserve(0, v.class()) {
		return
	}
	v.e.journal.Unreserve(0)
	v.contractReached()
}

// contractReached is called when a watermark moved on: it ends the time of degradation
// once destage keeps up again, and the unmet interval once all of it is at the level.
func (v *Volume) contractReached() {
	v.mu.RLock()
	quiet := v.unmet.since.IsZero()
	v.mu.RUnlock()
	if quiet {
		return
	}
	oldest := v.destage.Oldest()
	behind := !oldest.IsZero() && time.Since(oldest) > v.e.opt.UnmetAfter/2
	v.mu.Lock()
	hidden := v.hidden(v.unmet.level) || v.waitsForCopies()
	if !behind && !hidden {
		v.unmet.degraded = false
	}
	m := v.local.get()
	switch v.unmet.level {
	case Quorum:
		m = v.committed.get() // ahead of quorum only while copies are missing
	case Object:
		m = v.object.get()
	}
	since := v.unmet.since
	met := !since.IsZero() && !hidden && !v.unmet.degraded && m.LSN >= v.unmet.until && v.recoveredFrom(v.unmet.refused)
	if met {
		v.unmet = unmet{}
	}
	v.mu.Unlock()
	if met {
		v.event("info", "contract_met", fmt.Sprintf("the durability is met again after %s", time.Since(since).Round(time.Millisecond)))
	}
}
