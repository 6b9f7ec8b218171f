package cache

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/objectstore/backoff"
)

// Space keeps the journal usable: a segment is given back once all its records are at
// `object` and the home map's checkpoint covers them, so that what is in the journal and what is in the
// home maps always add up to the volume.

// space is the engine's background work on journal space.
type space struct {
	e    *Engine
	kick chan struct{} // buffered
	done chan struct{} // closed when the loops have ended

	mu      sync.Mutex // guards trouble
	trouble string     // why journal space cannot be given back; empty while it can
}

func newSpace(e *Engine) *space {
	return &space{e: e, kick: make(chan struct{}, 1), done: make(chan struct{})}
}

func (s *space) wake() {
	select {
	case s.kick <- struct{}{}:
	default:
	}
}

// told notes how a reclaim went, and announces what has changed.
func (s *space) told(err error) {
	now := ""
	if err != nil {
		now = err.Error()
	}
	s.mu.Lock()
	before := s.trouble
	s.trouble = now
	s.mu.Unlock()
	switch {
	case now != "" && before == "":
		s.e.opt.Events(Event{Time: time.Now(), Severity: "error", Type: "journal_not_reclaimed",
			Text: now + "; retrying, and writes will block if the journal fills"})
	case now == "" && before != "":
		s.e.opt.Events(Event{Time: time.Now(), Severity: "info", Type: "journal_reclaimed", Text: "journal space reclamation resumed"})
	}
}

// why says why journal space cannot be given back, if it cannot.
func (s *space) why() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.trouble
}

// A reclaim that failed is tried again after these times, twice as long each time: what was in its way may be gone, and with a full journal
// nothing else happens that would call for it.
const (
	reclaimFirst = 500 * time.Millisecond
	reclaimMost  = 10 * time.Second
)

// growEvery is how often a journal that is smaller than it should be tries to grow.
const growEvery = time.Minute

func (s *space) run(ctx context.Context) {
	defer close(s.done)
	var forecasts sync.WaitGroup
	defer forecasts.Wait()
	forecasts.Go(func() { s.e.forecasts(ctx) })
	grow := time.NewTicker(growEvery)
	defer grow.Stop()
	contracts := time.NewTicker(max(s.e.opt.UnmetAfter/2, time.Millisecond))
	defer contracts.Stop()
	again, retry := time.NewTimer(time.Hour), backoff.New(reclaimFirst, reclaimMost)
	again.Stop()
	reclaim := func() {
		err := s.e.reclaimHeld(ctx)
		if ctx.Err() != nil {
			return
		}
		if errors.Is(err, errHeld) {
			s.told(nil)
			again.Reset(reclaimMost) // it is known later, and nobody says so
			return
		}
		s.told(err)
		if err == nil {
			retry.Reset()
			return
		}
		again.Reset(retry.Next())
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-grow.C:
			s.e.journal.Grow() // if the device had no room for all segments, it may have now
		case <-contracts.C:
			for _, v := range s.e.all() {
				v.contractIdle()
			}
		case <-s.kick:
			reclaim()
		case <-again.C:
			reclaim()
		}
	}
}

// reclaim releases the oldest segments while nothing in them is needed.
func (e *Engine) reclaim(ctx context.Context) error {
	if err := e.reclaimHeld(ctx); !errors.Is(err, errHeld) && !errors.Is(err, errPinned) {
		return err
	}
	return nil
}

// reclaimHeld is reclaim, and says with errHeld that a Replicator does not know enough yet, and with errPinned who is in the way of others.
func (e *Engine) reclaimHeld(ctx context.Context) error {
	e.reclaiming.Lock()
	defer e.reclaiming.Unlock()
	for {
		segs := e.journal.Segments()
		if len(segs) == 0 || segs[0].Active || e.orphanIn(segs[0].Generation) {
			return nil
		}
		gen := segs[0].Generation
		all := e.all()
		for _, v := range all {
			if lsn, any := v.segs.upTo(gen); any && v.object.get().LSN < lsn {
				return v.pins()
			}
		}
		for _, v := range all {
			if _, any := v.segs.upTo(gen); !any {
				continue
			}
			if o := v.down.Load(); o != nil && o.state != StateStandby && o.state != StateFenced {
				return v.pins() // its records stay as they are, whatever they are worth; one that is being opened comes to it later
			}
			covered, err := v.checkpointHome(ctx, gen)
			if errors.Is(err, homemap.ErrClosed) {
				return nil // the volume was closed meanwhile
			}
			if err != nil || !covered {
				return err
			}
		}
		if err := e.stand(ctx, all, gen); errors.Is(err, ErrClosed) {
			return nil
		} else if err != nil {
			return err
		}
		if err := e.journal.Release(gen); err != nil {
			return err
		}
		for _, v := range all {
			v.segs.drop(gen)
		}
	}
}

// pins says what keeps the journal from giving space back, if that is a volume which nobody serves any more, and others need the space.
func (v *Volume) pins() error {
	o := v.down.Load()
	if o == nil || !o.final() || o.state == StateClosed || !v.e.pressed() {
		return nil
	}
	return fmt.Errorf("volume %s is %s, and %w: delete it here, or restore it from its bucket", v.Status().Config.Name, o.state, errPinned)
}

var errPinned = errors.New("its dirty data occupies journal space that other volumes need")

// extended calls submit, and once more in a larger journal if there was no room: what says where volumes stand comes before anything else can be released.
func (e *Engine) extended(submit func() error) error {
	err := submit()
	if !errors.Is(err, journal.ErrFull) {
		return err
	}
	if err := e.journal.Extend(); err != nil {
		return err
	}
	return submit()
}

// errHeld: a Replicator does not let records go yet.
var errHeld = errors.New("cache: records are held")

// stand keeps the journal saying where each volume stands, and in which epoch and generation, when the segments up to gen are released: without that, a home
// map that lost its last checkpoints could not be told from one that is up to date.
func (e *Engine) stand(ctx context.Context, all []*Volume, gen uint64) (err error) {
	var fences []*op
	replicated := false
	for _, v := range all { // each Release journals something: not for nothing
		if lsn, any := v.segs.upTo(gen); any && v.replicated {
			v.mu.RLock()
			rep := v.rep
			v.mu.RUnlock()
			if rep == nil || min(v.object.get().LSN, rep.Known()) < lsn {
				return errHeld
			}
		}
	}
	settle := func() (err error) {
		for _, o := range fences {
			err = errors.Join(err, o.fenced(ctx))
		}
		fences = fences[:0]
		return err
	}
	for _, v := range all {
		lsn, any := v.segs.upTo(gen)
		if any && v.replicated {
			v.mu.RLock()
			rep := v.rep
			v.mu.RUnlock()
			if rep.Release(v.object.get().LSN) < lsn {
				return errors.Join(errHeld, settle())
			}
			replicated = true
			continue
		}
		if !any || v.segs.fencedBeyond(gen) {
			continue
		}
		o, err := v.fence()
		if errors.Is(err, journal.ErrFull) && len(fences) > 0 { // one batch takes less than each by itself
			if err = settle(); err == nil {
				o, err = v.fence()
			}
		}
		if errors.Is(err, journal.ErrFull) {
			err = e.extended(func() (err error) { o, err = v.fence(); return err })
		}
		if err != nil {
			return errors.Join(err, settle())
		}
		fences = append(fences, o)
	}
	if err := settle(); err != nil || !replicated {
		return err
	}
	return e.logOwn(ctx, uuid.Nil, note{Barrier: true}) // what the Replicators had journaled comes before it
}

// checkpointHome makes the home map durable up to all that the volume has in the segments up to
// gen, and reports whether that is so.
func (v *Volume) checkpointHome(ctx context.Context, gen uint64) (covered bool, err error) {
	lsn, _ := v.segs.upTo(gen)
	return v.home.saveUnless(ctx, func(m homeMeta) bool {
		return m.Epoch == v.epochNow() && m.LSN >= lsn && !m.Loading && m.Lost == v.lost.Load()
	})
}
