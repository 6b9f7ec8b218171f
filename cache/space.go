package cache

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/internal/jobs"
)

// Space keeps the journal usable: a segment is given back once all its records are at
// `object` and the home map's checkpoint covers them, so that what is in the journal and what is in the
// home maps always add up to the volume.

// space is the engine's background work on journal space.
type space struct {
	fileDeleted atomic.Bool // see checkFiles

	e    *Engine
	task jobs.Task     // of reclaim
	done chan struct{} // closed when the loops have ended

	spill    spiller
	nextSave time.Time // guarded by Engine.reclaiming; see saveMaps

	mu      sync.Mutex // guards what follows
	trouble string     // why journal space cannot be given back; empty while it can
	holder  uuid.UUID  // the volume that trouble names, if any
}

func newSpace(e *Engine) *space {
	return &space{
		e: e, done: make(chan struct{}),
		spill: spiller{e: e, announced: map[uuid.UUID]bool{}},
	}
}

func (s *space) wake() { s.task.Retry() }

// told notes how a reclaim went, and announces what has changed.
func (s *space) told(err error) {
	now, held := "", &heldError{}
	if err != nil {
		now = err.Error()
		errors.As(err, &held)
	}
	s.mu.Lock()
	before, holder := s.trouble, s.holder
	s.trouble, s.holder = now, held.volume
	s.mu.Unlock()
	switch {
	case now != "" && (before == "" || holder != held.volume):
		s.e.opt.Events(Event{Time: time.Now(), Severity: "error", Type: "journal_not_reclaimed", Volume: held.volume,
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

// reclaimMost is the longest pause while a segment is held or cannot be released. With a full journal,
// nothing else would wake the job.
const reclaimMost = 10 * time.Second

// schedule adds the job that releases segments.
func (s *space) schedule(term *jobs.Term) {
	var again time.Time
	next := func(time.Time) time.Time { return again }
	term.Add(&s.task, jobs.Job{Name: "journal-reclaim", Retry: spillAfter, MaxRetry: reclaimMost, Next: next, Run: func(ctx context.Context) error {
		err := s.e.reclaimHeld(ctx)
		switch again = time.Now(); {
		case ctx.Err() != nil:
			return err
		case err == nil:
			again = time.Time{}
		case errors.Is(err, errHeld):
			again, err = again.Add(reclaimMost), nil
		case errors.Is(err, errSpillSoon), errors.Is(err, errSaveLater):
			again, err = again.Add(spillAfter/4), nil
		}
		// A volume that holds the journal, a full disk and a failed journal have their own problems.
		if s.told(err); errors.As(err, new(*heldError)) || errors.Is(err, homemap.ErrNoSpace) || s.e.journal.Err() != nil {
			return jobs.Wait(err)
		}
		return err
	}})
}

// checkFiles refuses new writes once a file of the journal is deleted. Failing the journal would also
// stop the uploads, which are the only way to save its dirty data.
func (s *space) checkFiles() {
	if s.fileDeleted.Load() {
		return
	}
	path := s.e.journal.DeletedFile()
	if path == "" || s.fileDeleted.Swap(true) {
		return
	}
	s.e.opt.Events(Event{Time: time.Now(), Severity: "error", Type: "journal_file_deleted", Text: "journal file " + path + " was deleted, so new writes are refused"})
	for _, v := range s.e.all() {
		if v.serving() == nil {
			v.destage.Urge(uint64(v.local.get().LSN))
		}
		if rep, ok := v.replicator().(Waker); ok { // see Replica.JournalDeleted
			rep.Wake()
		}
	}
}

// growEvery is how often a journal that is smaller than it should be tries to grow.
const growEvery = time.Minute

func (s *space) run(ctx context.Context) {
	defer close(s.done)
	defer s.e.term.End()
	var forecasts sync.WaitGroup
	defer forecasts.Wait()
	forecasts.Go(func() { s.e.forecasts(ctx) })
	grow := time.NewTicker(growEvery)
	defer grow.Stop()
	contracts := time.NewTicker(max(s.e.opt.UnmetAfter/2, time.Millisecond))
	defer contracts.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-grow.C:
			s.e.journal.Grow() // if the device had no room for all segments, it may have now
		case <-contracts.C:
			s.checkFiles()
			for _, v := range s.e.all() {
				v.contractIdle()
			}
			if s.e.journal.SpillBytes() > 0 {
				s.wake() // lagging volumes add dirty data without waking anybody
			}
		}
	}
}

// reclaim releases the oldest segments while nothing in them is needed.
func (e *Engine) reclaim(ctx context.Context) error {
	err := e.reclaimHeld(ctx)
	if errors.Is(err, errHeld) || errors.Is(err, errSpillSoon) || errors.Is(err, errSaveLater) || errors.As(err, new(*heldError)) {
		return nil
	}
	return err
}

// reclaimHeld is reclaim, and also says why a segment stays: see spiller.decide.
func (e *Engine) reclaimHeld(ctx context.Context) error {
	e.reclaiming.Lock()
	defer e.reclaiming.Unlock()
	spill := &e.space.spill
	for {
		oldest := e.journal.Segments()[0]
		gen := oldest.Generation
		err := spill.trim(ctx, gen-1)
		spill.limit()
		if err != nil || oldest.Active {
			return err
		}
		e.askOwners(gen)
		nearlyFull := spill.nearlyFull(gen)
		free, held := e.holders(gen, nearlyFull)
		if release, err := spill.decide(gen, held, nearlyFull); !release {
			return err
		}
		if done, err := e.letGo(ctx, free, gen); !done {
			return err
		}
		if err := spill.retain(ctx, gen, held); err != nil {
			if ctx.Err() == nil && slices.ContainsFunc(held, func(h holder) bool { return h.blocks }) {
				return spill.cannotSpill(held, err)
			}
			return err
		}
		spill.announce(held)
	}
}

// letGo makes the volumes independent of their records in the segments up to gen, which are all in
// the bucket. It reports whether that is done.
func (e *Engine) letGo(ctx context.Context, all []*Volume, gen uint64) (done bool, err error) {
	covered, err := e.saveMaps(ctx, all, gen)
	if errors.Is(err, homemap.ErrClosed) {
		return false, nil // a volume was closed meanwhile
	}
	if err != nil || !covered {
		return false, err
	}
	if err := e.stand(ctx, all, gen); errors.Is(err, ErrClosed) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	for _, v := range all {
		v.assertReleasable(gen)
		v.segs.drop(gen)
	}
	return true, nil
}

// extended calls submit, and adds a segment each time it finds the journal full. Fences and notes
// cannot wait for a release, because releasing a segment needs them.
func (e *Engine) extended(submit func() error) error {
	for {
		if err := submit(); !errors.Is(err, journal.ErrFull) {
			return err
		}
		if err := e.journal.Extend(); err != nil {
			return err
		}
	}
}

// errHeld: records cannot go yet, and nothing wakes the reclaimer when they can.
var errHeld = errors.New("cache: records are held")

// stand keeps the journal saying where each volume stands, and in which epoch and generation, when the segments up to gen are released: without that, a home
// map that lost its last checkpoints could not be told from one that is up to date.
func (e *Engine) stand(ctx context.Context, all []*Volume, gen uint64) (err error) {
	var fences []*op
	replicated := false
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
			if v.replicator().Release(v.object.get().LSN) < lsn {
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
