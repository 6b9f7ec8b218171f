package cache

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/journal"
)

const (
	// spillAfter is how long a volume with no known fault may hold up a nearly full journal. At full
	// speed the journal is always nearly full, and an upload frees it for much less than a spill costs.
	spillAfter = 500 * time.Millisecond
	// spillWait is how long another node's record waits for a segment to be spilled. A refusal is sure
	// to cost a copy, whereas the owner gives a slow replica at least 3 s.
	spillWait = 5 * time.Second
	// activeFor is how long after an upload a volume counts as needing journal space.
	activeFor = 10 * time.Second
	// spillKeepsFree is what spill files leave of the disk. The home maps stop at 512 MiB, and
	// without them no spill file could be deleted.
	spillKeepsFree = 640 << 20
)

// spiller keeps a volume that cannot upload or follow from taking the journal of its neighbours.
// It decides when the journal moves such a volume's records to spill files, and bounds how much
// the volume may add (spill_limit.go). Engine.reclaiming guards it.
type spiller struct {
	e *Engine

	waiting sync.Map // has a *Volume for each command that waits for room. Safe for concurrent use

	crowded   atomic.Pointer[time.Time] // when another node's record last found the journal crowded
	exhausted atomic.Bool               // the journal is nearly used up, and the disk cannot take a spill file

	gen   uint64     // the oldest segment of a nearly full journal, ...
	since time.Time  // ... from when it was found held, ...
	named *heldError // ... and what was reported about it

	asked uint64 // owners were asked to upload the segments below this one

	announced map[uuid.UUID]bool // volumes with spilled records; true once they were limited too
	lagging   map[*Volume]lag    // as of the last call of limit
	limited   bool               // their budgets have a ceiling
}

// errSpillSoon means that a segment is spilled after spillAfter, unless it is free by then.
var errSpillSoon = errors.New("cache: waiting for a volume to upload")

// wantsRoom notes that a command of v waits for journal space, until done is called.
func (s *spiller) wantsRoom(v *Volume) (done func()) {
	command := new(int)
	s.waiting.Store(command, v)
	s.e.space.wake()
	return func() { s.waiting.Delete(command) }
}

// makeRoomFor is told of each record that replica v receives. A replica cannot slow the writer, so it
// has records spilled before the journal is full. Heavy writers stop at 13/16 of their own journal.
// This one therefore gets fuller only if it is smaller, holds other volumes, or has spilled less.
func (s *spiller) makeRoomFor(v *Volume, payload int64) {
	if used, capacity := s.e.journal.Usage(); used+payload <= capacity/6*5 {
		return
	}
	if s.crowdedWithin(spillAfter/4) || v.blocked() != "" {
		return
	}
	s.crowded.Store(new(time.Now()))
	s.e.space.wake()
}

// timeoutFor returns how long a record for replica v may wait for room.
func (s *spiller) timeoutFor(v *Volume) time.Duration {
	spills := s.e.FormatLevel() >= formatLevel4 && !s.exhausted.Load() && s.e.space.why() == ""
	if spills && s.crowdedWithin(spillAfter) && v.blocked() == "" {
		return spillWait
	}
	return receiveWait
}

func (s *spiller) crowdedWithin(d time.Duration) bool {
	at := s.crowded.Load()
	return at != nil && time.Since(*at) < d
}

// starves reports whether a volume needs journal space that the records of blockers take. Volumes
// that share the blockers' bucket outage do not count: their owner's journal bounds their backlog.
func (s *spiller) starves(blockers []holder) bool {
	if s.crowdedWithin(activeFor) {
		return true
	}
	blocks, waits := map[*Volume]bool{}, map[*Volume]bool{}
	shared := blockers[0].outlet()
	for _, h := range blockers {
		if blocks[h.v] = true; h.outlet() != shared {
			shared = nil
		}
	}
	for _, v := range s.waiting.Range {
		waits[v.(*Volume)] = true
	}
	return slices.ContainsFunc(s.e.all(), func(v *Volume) bool {
		uploads := time.Since(v.object.get().Time) < activeFor
		switch {
		case !waits[v] && !uploads, v.outlet == shared && v.cutOff():
			return false
		case s.e.journal.Spilled(v.id): // uploading its spilled records frees no segment
			return waits[v] && uploads
		}
		return !blocks[v]
	})
}

// outlet returns the bucket that h depends on, or nil if h has a fault of its own.
func (h holder) outlet() *outlet {
	if h.v == nil || h.stopped() || h.v.home.Locked() != nil {
		return nil
	}
	return h.v.outlet
}

// cutOff reports whether the volume is known to be unable to use its bucket.
func (v *Volume) cutOff() bool { return v.home.Gate.Closed() != nil || v.blocked() != "" }

// nearlyFull reports whether it is time to get rid of gen, the oldest segment. Usage wavers around
// the threshold, so a lower one applies once it was crossed.
func (s *spiller) nearlyFull(gen uint64) bool {
	used, capacity := s.e.journal.Usage()
	return used > capacity/4*3 || s.gen == gen && used > capacity/2
}

// decide reports whether segment gen is to be released now, although held may need it. If not, the
// error is nil, errHeld, errSpillSoon or a *heldError.
func (s *spiller) decide(gen uint64, held []holder, nearlyFull bool) (release bool, err error) {
	blockers := slices.DeleteFunc(slices.Clone(held), func(h holder) bool { return !h.blocks })
	if len(blockers) == 0 {
		return true, nil
	}
	if !nearlyFull {
		if slices.ContainsFunc(blockers, holder.awaitsReplicator) {
			return false, errHeld
		}
		return false, nil
	}
	if s.gen != gen {
		s.gen, s.since, s.named = gen, time.Now(), nil
	}
	worst, patient := blockers[0], false
	for _, h := range blockers {
		if h.v != nil && h.v.blocked() != "" {
			worst = h
		} else if !s.e.journal.Spilled(h.id) {
			patient = true
		}
	}
	starves, waited := s.starves(blockers), time.Since(s.since)
	switch {
	case !starves && s.named == nil && !worst.stopped():
		return false, errHeld
	case !starves:
		return false, s.name(worst, nil)
	case patient && waited < spillAfter && s.named == nil:
		for _, h := range blockers {
			if h.v != nil {
				h.v.destage.Wake() // it may only be waiting for more records
			}
		}
		return false, errSpillSoon
	case s.e.FormatLevel() >= formatLevel4:
		return true, nil
	}
	return false, s.cannotSpill(blockers, errors.New(`that needs "isergate upgrade finalize"`))
}

// awaitsReplicator reports whether h may become free without an event that wakes the reclaimer.
func (h holder) awaitsReplicator() bool { return h.v != nil && h.v.replicated }

// stopped reports whether h is out of service until an operator acts.
func (h holder) stopped() bool {
	if h.v == nil {
		return false
	}
	o := h.v.down.Load()
	return o != nil && o.Final() && o.State != work.Closed
}

// cannotSpill does what remains when the records of held stay in the journal: it gives up replicas
// that cannot follow, and names a volume unless it may just be slow for a moment.
func (s *spiller) cannotSpill(held []holder, why error) error {
	var worst *holder
	for i, h := range held {
		if !h.blocks {
			continue
		}
		if h.v != nil && h.v.blocked() != "" {
			worst = &held[i]
			evict(h.v)
		} else if worst == nil && time.Since(s.since) >= s.e.opt.UnmetAfter/2 {
			worst = &held[i]
		}
	}
	if worst == nil {
		return errSpillSoon
	}
	return s.name(*worst, why)
}

func (s *spiller) name(h holder, notSpilled error) error {
	text := "the journal is nearly full, and its oldest records cannot be released: " + h.cause()
	if h.stopped() && !h.v.replicated {
		text += "; delete it here, or restore it from its bucket"
	}
	if notSpilled != nil {
		text += "; they cannot be moved to spill files: " + notSpilled.Error()
	}
	s.named = &heldError{h.id, text}
	return s.named
}

// errEvicted stops a replica that is to be replaced by an empty one.
var errEvicted = errors.New("the replica was given up")

// Evicted reports whether the volume is a replica that was stopped because it cannot follow its
// bucket and holds up other volumes, or because its map may be another site's.
// Its records are intact. Once it has left the in-sync set,
// Engine.Forget frees them, and Engine.Replicate starts an empty replica.
func (v *Volume) Evicted() bool { return errors.Is(v.over(), errEvicted) }

// evict stops a replica that cannot follow, if the cluster can do without it.
func evict(v *Volume) {
	why := v.blocked()
	if o := v.down.Load(); why == "" || o == nil || o.State != work.Standby {
		return
	}
	if rep, ok := v.replicator().(Evictable); ok && rep.Dispensable() {
		v.stop(StateFailed, fmt.Errorf("%w to free the journal for other volumes: it %s", errEvicted, why))
	}
}

// retain releases everything up to segment gen, except for the records of held.
func (s *spiller) retain(ctx context.Context, gen uint64, held []holder) error {
	keep := journal.Retention{From: map[uuid.UUID]uint64{}, Skip: isBarrier}
	for _, h := range held {
		keep.From[h.id] = h.first
		keep.From[uuid.Nil] = 0 // a note of a clean shutdown speaks for all earlier records
	}
	return s.e.journal.Retain(ctx, gen, keep)
}

func isBarrier(text []byte) bool {
	var n note
	return json.Unmarshal(text, &n) == nil && n.Barrier
}

// trim releases the spilled records, in segments up to gen, that their volumes no longer need.
func (s *spiller) trim(ctx context.Context, gen uint64) error {
	e := s.e
	if e.journal.SpillBytes() == 0 {
		return nil
	}
	for _, v := range e.all() {
		lsn, ok := v.releasable()
		if last := v.segs.covered(lsn, gen); ok && last > 0 {
			if _, err := e.letGo(ctx, []*Volume{v}, last); err != nil && !errors.Is(err, errHeld) {
				return err
			}
		}
	}
	free, held := e.holders(gen, true)
	for _, v := range free { // since the loop above; the next pass sees to it
		first, _ := v.segs.span(gen)
		held = append(held, holder{id: v.id, first: first})
	}
	return s.retain(ctx, gen, held)
}

// announce reports the holders whose records were spilled for the first time.
func (s *spiller) announce(held []holder) {
	for _, h := range held {
		if _, known := s.announced[h.id]; known || !h.blocks || !s.e.journal.Spilled(h.id) {
			continue
		}
		s.announced[h.id] = false
		s.event("warning", "journal_spilled", h.id, "records are moved from the journal to spill files, to make room for other volumes: "+h.cause())
	}
}

func (s *spiller) event(severity, kind string, id uuid.UUID, text string) {
	s.e.opt.Events(Event{Time: time.Now(), Severity: severity, Type: kind, Volume: id, Text: text})
}
