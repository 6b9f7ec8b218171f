package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	window       = 32      // uploads of one volume that are being repeated
	maxQueue     = 1 << 10 // uploads of one volume that wait
	maxQueueAll  = 1 << 16 // those of all volumes, beyond a window of each
	unknownBytes = 8 << 20 // reserved for an object of unknown size
)

// errResync ends the repetition of uploads, because the buckets must be compared.
var errResync = errors.New("the queue does not suffice")

// An upload is an object that the source has received.
type upload struct {
	key  string
	log  volumelog.Position // zero unless it is a log object
	size int64              // 0 if unknown
	body []byte             // nil if it must be downloaded
	at   time.Time

	crc32c uint32 // of body, as the source was given it

	number uint64 // in the order in which the uploads ended; 0 if a sync has found it
	after  uint64 // the number of the last upload that ended before this one began

	started, done bool
}

// reached is how far a log object takes the watermark.
type reached struct {
	lsn  uint64
	time time.Time
}

// A stream mirrors one epoch of a volume. It has a goroutine only while it has work. The set's
// mutex guards its fields.
type stream struct {
	m          *Mirror
	id         uuid.UUID
	owner      Volume
	epoch      uint64
	generation uint64
	writer     volumelog.Identity
	condition

	queue   []*upload
	uploads uint64    // the last number given out
	copied  uint64    // the mirror has all uploads up to this number
	floor   uint64    // the number that the last request for a sync took
	behind  time.Time // of the oldest upload that it may lack; zero if there is none

	firstSynced time.Time // when the first sync ended
	requested   bool      // a command has asked for the next sync

	end       volumelog.Position // the mirror has the log before it
	lsn       uint64
	time      time.Time
	ahead     map[uint64]reached          // by sequence number, beyond end
	pins      []volumelog.Pin             // in the mirror
	snapshots map[volumelog.Position]bool // whose manifests the mirror has
	layers    []uuid.UUID                 // of earlier epochs; the mirror has them, or a sync is due

	stale     bool // the queue is not all that the mirror lacks
	recheck   bool // a sync is wanted even after a divergence
	refused   bool // the copy has failed checkReceipt, so a sync succeeds only if it passes that too
	importing bool // see Config.Imports
	marked    bool // a sync follows the record of that import's start
	syncing   bool
	running   bool
	resting   bool // in the backoff after a failure
	ended     bool
	interrupt context.CancelFunc // of the current step
	err       error
	archived  error // of the last verification, if the store has archived an object
	readable  bool  // a verification of all objects has found none archived, nor has a later one
	failures  int

	filled, replaced int64 // objects that syncs have added to the mirror, and corrupt ones replaced there
}

func (s *stream) diverged() bool { return errors.Is(s.err, volumelog.ErrDiverged) }

// change runs f under the lock, and announces it.
func (s *stream) change(f func()) {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	f()
	s.broadcast()
	s.m.broadcast()
}

func (s *stream) findLocked(key string) *upload {
	if i := slices.IndexFunc(s.queue, func(u *upload) bool { return u.key == key }); i >= 0 {
		return s.queue[i]
	}
	return nil
}

func (s *stream) addLocked(u *upload) {
	s.uploads++
	u.number, u.at = s.uploads, time.Now()
	s.behind = cmp.Or(s.behind, u.at)
	switch {
	case s.ended || s.diverged():
		s.stale = true
	case !u.log.IsZero() && u.log.Epoch != s.epoch:
		s.m.tasks.poll.Raise()
		s.stale = true
	case len(s.queue) >= maxQueue, len(s.queue) >= window && s.m.queued >= maxQueueAll:
		s.stale = true
	default:
		s.queue = append(s.queue, u)
		s.m.queued, s.m.kept = s.m.queued+1, s.m.kept+int64(len(u.body))
	}
	s.broadcast()
	s.startLocked()
}

// dropLocked removes the matching uploads from the queue.
func (s *stream) dropLocked(match func(*upload) bool) {
	s.queue = slices.DeleteFunc(s.queue, func(u *upload) bool {
		if !match(u) {
			return false
		}
		s.m.queued, s.m.kept = s.m.queued-1, s.m.kept-int64(len(u.body))
		return true
	})
}

func everything(*upload) bool { return true }

// resyncLocked asks for a comparison of the buckets, even if they had diverged.
func (s *stream) resyncLocked() {
	s.uploads++
	s.floor, s.stale, s.recheck = s.uploads, true, true
	s.broadcast()
	s.startLocked()
}

// forgetLocked voids what is known of the mirror.
func (s *stream) forgetLocked() {
	s.lsn, s.time, s.behind = 0, time.Time{}, cmp.Or(s.behind, time.Now())
	s.end, s.err = volumelog.Position{}, nil
	s.interruptLocked()
	s.resyncLocked()
}

func (s *stream) interruptLocked() {
	if s.interrupt != nil {
		s.interrupt()
	}
}

func (s *stream) interruptBackoffLocked() {
	if s.resting {
		s.interruptLocked()
	}
}

// endLocked stops the stream. Its successor begins only when its requests have ended.
func (s *stream) endLocked() {
	s.ended = true
	s.interruptLocked()
	s.dropLocked(everything)
	if !s.running {
		delete(s.m.streams, s.id)
	}
}

func (s *stream) hasWorkLocked() bool {
	return !s.ended && s.m.held[s.id] == 0 && s.m.ctx.Err() == nil && (!s.diverged() || s.recheck) && (s.stale || len(s.queue) > 0)
}

func (s *stream) startLocked() {
	if !s.running && s.hasWorkLocked() {
		s.running = s.m.goLocked(s.run)
	}
}

func (s *stream) run() {
	retry := backoff.New(100*time.Millisecond, 30*time.Second)
	for {
		var ctx context.Context
		var cancel context.CancelFunc
		s.change(func() {
			if s.running, s.resting = s.hasWorkLocked(), false; s.running {
				ctx, cancel = context.WithCancel(s.m.ctx)
				s.interrupt = cancel
			} else if s.ended {
				delete(s.m.streams, s.id)
				s.m.tasks.poll.Raise()
			}
		})
		if ctx == nil {
			return
		}
		if err := s.step(ctx); ctx.Err() == nil && s.settle(err) {
			_ = backoff.Sleep(ctx, max(retry.Next(), s.refusalPause(err))) // the next round sees why it was interrupted
		} else if err == nil {
			retry.Reset()
		}
		cancel()
	}
}

// refusalPause spaces out the checks of a copy that a restore keeps refusing. That lasts until an
// operator acts, and each check lists both buckets and may download the map.
func (s *stream) refusalPause(err error) time.Duration {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	if !s.refused || !errors.Is(err, volumelog.ErrBadCopy) {
		return 0
	}
	return min(time.Since(s.behind)/10, time.Hour)
}

func (s *stream) step(ctx context.Context) error {
	if err := s.m.awaitBucket(ctx); err != nil {
		return err
	}
	s.m.mu.Lock()
	stale := s.stale
	s.m.mu.Unlock()
	if stale {
		return s.sync(ctx)
	}
	return s.replay(ctx)
}

// settle records the outcome of a step, and reports whether the next one must wait.
func (s *stream) settle(err error) (wait bool) {
	var was error
	s.change(func() {
		was = s.err
		switch {
		case err == nil:
			s.err = nil
		case errors.Is(err, errResync):
			s.stale, err = true, nil
		case errors.Is(err, volumelog.ErrDiverged):
			s.err, s.failures = err, s.failures+1
		case errors.Is(err, volumelog.ErrOutOfTurn) && time.Since(s.behind) < time.Minute:
			wait, s.resting, err = true, true, nil
		default:
			wait, s.resting, s.failures = true, true, s.failures+1
			if s.behind = cmp.Or(s.behind, time.Now()); !s.diverged() {
				s.err = err
			}
			s.m.tasks.probe.Raise()
		}
	})
	switch diverged := errors.Is(err, volumelog.ErrDiverged); {
	case diverged && !errors.Is(was, volumelog.ErrDiverged):
		s.m.set.opt.Event("error", "mirror_diverged", s.id, fmt.Sprintf("mirror %s is no longer updated: %v", s.m.Name, err))
	case err != nil && was == nil:
		s.m.log.Warn("cannot update the mirror; will retry", "uuid", s.id, "err", err)
	}
	return wait
}

// metered marks a sync as one-time work if it is the stream's first, or a command has asked for it.
func (s *stream) metered(ctx context.Context) context.Context {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	if s.end.IsZero() || s.requested {
		s.requested = false
		return meter.WithOnce(ctx)
	}
	return ctx
}

// sync compares the buckets and copies the difference. That covers all uploads that have ended so far.
func (s *stream) sync(ctx context.Context) error {
	if err := s.m.syncs.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.m.syncs.Release(1)
	var covered uint64
	var refused bool
	began := time.Now()
	s.change(func() {
		covered, s.stale, s.recheck, s.syncing = s.uploads, false, false, true
		refused, s.refused = s.refused, false
	})
	owed := s.owner.Uploaded()
	ctx = s.metered(ctx)
	got, err := s.m.pair.Sync(ctx, s.id, s.epoch)
	if err == nil && owed.Writer == s.writer && got.Position.Before(owed.Position) {
		err = fmt.Errorf(`the source is damaged: its log ends before object %v, which was uploaded: run "isergate volume verify"`,
			volumelog.Position{Epoch: s.epoch, Seq: owed.Position.Seq - 1})
	}
	if err == nil && refused {
		_, err = s.receipt(got.Position, got.LSN, got.Time).Check(ctx, s.m.pair.To, volumelog.DepthTail)
	}
	if errors.Is(err, volumelog.ErrUnpinned) && refused {
		err = fmt.Errorf("%w: flatten the clone", err)
	}
	s.m.noteRepairs(s.id, got.Repaired)
	if got.PutBack > 0 {
		s.m.set.opt.NoteLoss(s.id)
	}
	s.change(func() {
		s.syncing, s.filled, s.replaced = false, s.filled+got.Copied, s.replaced+int64(got.Repaired)
		if err = cmp.Or(err, ctx.Err()); err != nil {
			s.refused = s.refused || refused
			if s.stale = true; !errors.Is(err, volumelog.ErrOutOfTurn) {
				s.dropLocked(everything) // other volumes can use the memory
			}
			return
		}
		if s.end.IsZero() {
			s.firstSynced = time.Now()
		}
		s.end, s.lsn, s.time = got.Position, got.LSN, got.Time
		s.m.ledger.adopt(got.Newest)
		s.snapshots = map[volumelog.Position]bool{}
		s.noteTableLocked(got.Snapshots, s.end)
		s.copied, s.behind, s.ahead = covered, began, map[uint64]reached{}
		s.dropLocked(func(u *upload) bool { return u.number <= covered || !u.log.IsZero() && u.log.Before(s.end) })
		var found []*upload
		for _, o := range got.Beyond {
			if s.findLocked(o.Key) == nil && !s.m.set.inFlightLocked(location{s.m.source, o.Key}) {
				found = append(found, &upload{key: o.Key, log: volumelog.ParseKey(o.Key).Log, size: o.Size, at: began})
			}
		}
		s.queue, s.m.queued = append(found, s.queue...), s.m.queued+len(found)
		s.advanceLocked()
	})
	if err == nil {
		s.m.noteWorkingSets(s.id, meter.ChargeOf(ctx))
		if parent, needed := got.Snapshots.Origin(); needed { // it may have no owner
			s.m.noteWorkingSets(parent.Volume, meter.ChargeOf(ctx))
		}
	}
	return err
}

// receipt claims that the mirror has the stream's log up to end.
func (s *stream) receipt(end volumelog.Position, lsn uint64, at time.Time) volumelog.Receipt {
	return volumelog.Receipt{Volume: s.id, Writer: s.writer, Generation: s.generation, Position: end, LSN: lsn, Time: at}
}

// replay repeats the queued uploads until none is left. Each waits for those that had ended when it
// began, so the mirror passes only through states that the source could have had.
func (s *stream) replay(ctx context.Context) error {
	copies, copying := errgroup.WithContext(ctx)
	s.change(func() {
		for _, u := range s.queue {
			u.started = u.done
		}
	})
	for {
		u, release, err := s.next(copying)
		if u == nil {
			return cmp.Or(copies.Wait(), err)
		}
		copies.Go(func() error {
			defer release()
			return s.repeat(copying, u)
		})
	}
}

// next returns the next upload to start, or nil. Memory is reserved here, in the order of the queue,
// because an upload holds it while it waits for earlier ones.
func (s *stream) next(ctx context.Context) (u *upload, release func(), err error) {
	s.m.mu.Lock()
	err = s.await(ctx, s.m.mu, func() bool {
		if s.stale {
			return true
		}
		if i := slices.IndexFunc(s.queue[:min(len(s.queue), window)], func(u *upload) bool { return !u.started }); i >= 0 {
			u, s.queue[i].started = s.queue[i], true
		}
		return u != nil || len(s.queue) == 0
	})
	s.m.mu.Unlock()
	if release = func() {}; u != nil && u.body == nil {
		release, err = s.m.reserve(ctx, cmp.Or(u.size, unknownBytes))
	}
	if err != nil {
		return nil, nil, err
	}
	return u, release, nil
}

func (s *stream) repeat(ctx context.Context, u *upload) (err error) {
	body := u.body
	if body == nil {
		if body, err = s.m.pair.Get(ctx, u.key); errors.Is(err, objectstore.ErrNotFound) || errors.Is(err, objectstore.ErrCorrupt) {
			return errResync // it was collected, or the source is damaged
		} else if err != nil {
			return err
		}
	} else {
		ctx = objectstore.WithChecksum(ctx, u.crc32c)
	}
	var h *volumelog.Header
	if !u.log.IsZero() {
		if h, err = volumelog.DecodeHeader(body); err != nil || h.Kind != volumelog.KindData || h.Writer != s.writer {
			return errResync
		}
	}
	if err := s.awaitTurn(ctx, u, h); err != nil {
		return err
	}
	if err := s.checkLayers(ctx, body); err != nil {
		return err
	}
	if err := s.m.pair.Put(ctx, u.key, body); errors.Is(err, volumelog.ErrBadCopy) {
		return errResync
	} else if err != nil {
		return err
	}
	s.m.notePut(u.key) // its reply may have been lost
	s.change(func() {
		if u.done, s.err = true, nil; h != nil && h.Seq >= s.end.Seq {
			s.ahead[h.Seq] = reached{h.LastLSN, h.Time}
		}
		if at := volumelog.ParseKey(u.key).Snapshot; !at.IsZero() {
			s.snapshots[at] = true
		}
		s.advanceLocked()
	})
	return nil
}

// awaitTurn waits for the uploads that u depends on. h is its header if it is a log object.
func (s *stream) awaitTurn(ctx context.Context, u *upload, h *volumelog.Header) error {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	if err := s.await(ctx, s.m.mu, func() bool { return s.stale || len(s.queue) == 0 || s.queue[0] == u || s.queue[0].number > u.after }); err != nil {
		return err
	}
	if s.stale || s.ended || h != nil && h.Stored > s.end.Seq {
		return errResync
	}
	if s.importing && !s.marked && h != nil && len(h.Extents) > 0 {
		s.marked, s.stale = true, true
		return errResync
	}
	if h != nil && h.Snapshots != nil {
		if len(volumelog.DroppedPins(s.pins, h.Snapshots.Pins())) > 0 {
			return errResync // the mirror's copy of that clone may still need the pin
		}
		if slices.ContainsFunc(h.Snapshots.All(), func(x volumelog.Snapshot) bool { return !s.snapshots[x.Position] }) {
			return errResync // the owner has found the manifest of a put that failed, perhaps a predecessor's
		}
		s.noteTableLocked(h.Snapshots, h.Position())
	}
	return nil
}

// noteTableLocked records the snapshot table that the mirror has as of a position.
func (s *stream) noteTableLocked(t *volumelog.SnapshotTable, at volumelog.Position) {
	s.pins = t.Pins()
	maps.DeleteFunc(s.snapshots, func(p volumelog.Position, _ bool) bool { return p.Before(at) })
	for _, x := range t.All() {
		s.snapshots[x.Position] = true
	}
}

// advanceLocked moves the watermark over what is stored without a gap, and shortens the queue.
func (s *stream) advanceLocked() {
	for r, found := s.ahead[s.end.Seq]; found && !s.end.IsZero(); r, found = s.ahead[s.end.Seq] {
		delete(s.ahead, s.end.Seq)
		s.lsn, s.time = r.lsn, r.time
		s.end.Seq++
	}
	for len(s.queue) > 0 && s.queue[0].done {
		s.m.queued, s.m.kept = s.m.queued-1, s.m.kept-int64(len(s.queue[0].body))
		s.queue[0], s.queue = nil, s.queue[1:]
	}
	switch {
	case s.stale || s.ended:
	case len(s.queue) == 0:
		s.copied, s.behind = s.uploads, time.Time{}
	default:
		s.copied, s.behind = max(s.copied+1, s.queue[0].number)-1, s.queue[0].at
	}
}
