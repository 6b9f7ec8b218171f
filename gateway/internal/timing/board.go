package timing

import (
	"maps"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/latency"
)

const (
	chartSteps  = int64(5 * time.Minute / Step)
	windowSteps = int64(30 * time.Second / Step) // of a diagnosis
	loadSteps   = int64(15 * time.Second / Step)

	// relayTime is how long a step waits for the steps of the other nodes. It waits for another Step if
	// one of them was busy, and has not delivered.
	relayTime = 250 * time.Millisecond
)

// subject is a volume, a host, or the site if both are zero.
type subject struct {
	volume    uuid.UUID
	initiator string
}

// tally has the durations of some commands.
type tally struct {
	all         latency.Sum
	count, time [latency.Kinds]int64
}

func (t *tally) addKind(kind latency.Kind, s *latency.Sum) {
	t.all.Add(s)
	t.count[kind] += s.Count
	t.time[kind] += int64(s.Time)
}

func (t *tally) add(other *tally) {
	t.all.Add(&other.all)
	for kind := range latency.Kinds {
		t.count[kind] += other.count[kind]
		t.time[kind] += other.time[kind]
	}
}

// totals describe a subject in one step, or in several.
type totals struct {
	ended         tally
	waiting       *tally // at the end; nil if no command was
	served, bytes [latency.Kinds]int64
	deferred      int64

	inFlight, inTransfer int64 // summed over the ends of the steps
	hitBytes, missBytes  int64
	wait                 time.Duration // the longest Wait at the end
}

func (t *totals) addCommands(c *Commands) {
	t.ended.addKind(c.Kind, &c.Ended)
	if c.Waiting.Count > 0 {
		if t.waiting == nil {
			t.waiting = new(tally)
		}
		t.waiting.addKind(c.Kind, &c.Waiting)
	}
	t.served[c.Kind] += c.Served
	t.bytes[c.Kind] += c.Bytes
	t.deferred += c.Deferred
	t.inFlight += c.InFlight
	t.inTransfer += c.InTransfer
}

// addEarlier leaves out what describes the end of a step: those commands have ended or aged since.
func (t *totals) addEarlier(earlier *totals) {
	t.ended.add(&earlier.ended)
	for kind := range latency.Kinds {
		t.served[kind] += earlier.served[kind]
		t.bytes[kind] += earlier.bytes[kind]
	}
	t.deferred += earlier.deferred
	t.inFlight += earlier.inFlight
	t.inTransfer += earlier.inTransfer
	t.hitBytes += earlier.hitBytes
	t.missBytes += earlier.missBytes
}

// commands has the ended commands, and the waiting ones at their present age.
func (t *totals) commands() tally {
	all := t.ended
	if t.waiting != nil {
		all.add(t.waiting)
	}
	return all
}

// stepTotals has the subjects that were active in a step.
type stepTotals map[subject]*totals

func (s stepTotals) of(x subject) *totals {
	if s[x] == nil {
		s[x] = new(totals)
	}
	return s[x]
}

// subjectsOf returns what a command counts for. A snapshot's reads say nothing about its volume.
func subjectsOf(volume uuid.UUID, snapshot bool, initiator string) []subject {
	if snapshot {
		return []subject{{}, {initiator: initiator}}
	}
	return []subject{{}, {initiator: initiator}, {volume: volume}}
}

// Board adds up the steps of all nodes. Its methods may be called concurrently.
type Board struct {
	mu     sync.Mutex // guards what follows
	first  int64      // the index of the first step
	folded int64      // of the newest step that is added up
	own    int64      // of this node's newest step
	open   map[int64][]*step
	busy   map[uuid.UUID]int64 // the newest step of each peer, unless that was idle
	recent [windowSteps]stepTotals
	charts map[uuid.UUID]*chart
	waits  waits
}

// NewBoard returns an empty board.
func NewBoard() *Board {
	b := new(Board)
	b.resetLocked(indexAt(time.Now()))
	return b
}

func (b *Board) resetLocked(index int64) {
	b.first, b.folded, b.own = index+1, index, index
	b.open, b.busy, b.charts = map[int64][]*step{}, map[uuid.UUID]int64{}, map[uuid.UUID]*chart{}
	clear(b.recent[:])
}

// addOwn takes this node's step, which may be idle.
func (b *Board) addOwn(s *step) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if s.Index <= b.folded || s.Index-b.folded > chartSteps { // the clock was set
		b.resetLocked(s.Index - 1)
	}
	b.own = s.Index
	if !s.idle() {
		b.open[s.Index] = append(b.open[s.Index], s)
	}
	b.advanceLocked()
}

// addPeer takes another node's step. One that is a little late counts for the next open step.
func (b *Board) addPeer(s *step) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if s.Index < b.folded-1 || s.Index > b.own+windowSteps {
		return
	}
	if s.idle() {
		delete(b.busy, s.node)
		return
	}
	index := max(s.Index, b.folded+1)
	b.busy[s.node], b.open[index] = s.Index, append(b.open[index], s)
}

// advanceLocked adds up the steps that are complete. Every query calls it first.
func (b *Board) advanceLocked() {
	for b.folded < b.own {
		next := b.folded + 1
		delay := relayTime
		for _, newest := range b.busy {
			if newest == next-1 {
				delay += Step
				break
			}
		}
		if time.Since(endOf(next)) < delay {
			return
		}
		b.foldLocked(next, b.open[next])
		delete(b.open, next)
		b.folded = next
	}
}

func (b *Board) foldLocked(index int64, steps []*step) {
	sums := stepTotals{}
	for _, s := range steps {
		for i := range s.Commands {
			c := &s.Commands[i]
			for _, x := range subjectsOf(c.Volume, c.Snapshot, c.Initiator) {
				sums.of(x).addCommands(c)
			}
		}
		for _, v := range s.Volumes {
			for _, x := range []subject{{}, {volume: v.Volume}} {
				sums.of(x).hitBytes += v.HitBytes
				sums.of(x).missBytes += v.MissBytes
			}
		}
	}
	b.waits.advance(endOf(index), steps)
	for key, w := range b.waits.flows {
		for _, x := range subjectsOf(key.volume, key.snapshot, key.initiator) {
			if w.quiet == 0 {
				sums.of(x).wait = max(sums.of(x).wait, w.length)
			}
		}
	}
	b.recent[index%windowSteps] = sums
	for x, t := range sums {
		if x.initiator != "" {
			continue
		}
		if b.charts[x.volume] == nil {
			b.charts[x.volume] = new(chart)
		}
		b.charts[x.volume].set(index, t)
	}
	if index%windowSteps == 0 {
		maps.DeleteFunc(b.charts, func(_ uuid.UUID, c *chart) bool { return index-c.newest >= chartSteps })
	}
}

// sumLocked adds up a subject's newest steps, and returns their length. It reports false if all were idle.
func (b *Board) sumLocked(x subject, steps int64) (sum totals, length time.Duration, active bool) {
	b.advanceLocked()
	steps = min(steps, b.folded-b.first+1)
	for age := range steps {
		t := b.recent[(b.folded-age)%windowSteps][x]
		switch {
		case t == nil:
			continue
		case age == 0:
			sum = *t
		default:
			sum.addEarlier(t)
		}
		active = true
	}
	return sum, time.Duration(steps) * Step, active
}
