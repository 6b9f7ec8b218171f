package timing

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/latency"
)

// A host waits while its commands of one kind make no progress on a volume. The wait outlasts BUSY,
// aborts and changes of path, because the host repeats those commands.
//
// Fast commands beside waiting ones are no progress: cache hits go on while misses hang. Slow ones are,
// because they show that the queue moves.

const (
	// StallAfter is the wait from which a host is stalled. Linux gives up on a command after 30 s.
	StallAfter = 20 * time.Second
	// retryGap is the longest pause between a host's attempts that does not end its wait.
	retryGap = 10 * time.Second
	// linkGap is the longest silence of a link that still counts as its pace.
	linkGap = 8 * time.Second
	// ownerLag is how long an owner may take to learn of a wait at another node, and to explain it.
	ownerLag = 3 * Step
)

// Wait describes commands that make no progress.
type Wait struct {
	Volume    uuid.UUID
	Initiator string
	Kind      latency.Kind
	Length    time.Duration
	Obstacle
	// Stalled means that it has lasted for StallAfter, without the time in which it was Advancing.
	Stalled bool
}

// disk is a host's use of a volume.
type disk struct {
	volume    uuid.UUID
	snapshot  bool
	initiator string
}

type flowKey struct {
	disk
	kind latency.Kind
}

// path is a session.
type path struct {
	node    uuid.UUID
	session uint16
}

// flow is the state of one wait.
type flow struct {
	length time.Duration
	quiet  time.Duration // since a command last waited
	// The time without any movement: silence lasts until now, and earlier has the long ones before it.
	silence, earlier time.Duration
	unexplained      time.Duration // since the owner last named an obstacle
	obstacle         Obstacle
}

// evidence is what the steps of all nodes say about a flow.
type evidence struct {
	waited     time.Duration // the longest command that waits, or was deferred
	blocked    bool
	progressed bool
	inTransfer bool
}

type service struct {
	path path
	at   time.Time // the end of the step
}

// waits follows all flows. The zero value is ready.
type waits struct {
	flows  map[flowKey]*flow
	served map[disk]service // where each disk was last served without a wait
}

// advance takes the steps that have ended at a time.
func (w *waits) advance(now time.Time, steps []*step) {
	if w.flows == nil {
		w.flows, w.served = map[flowKey]*flow{}, map[disk]service{}
	}
	found, owned := w.gather(now, steps), map[uuid.UUID]*Owned{}
	for _, s := range steps {
		for i := range s.Volumes {
			owned[s.Volumes[i].Volume] = &s.Volumes[i]
		}
	}
	for key, f := range w.flows {
		if e := found[key]; !e.blocked {
			f.quiet += Step
			if e.progressed || f.quiet > retryGap {
				delete(w.flows, key)
			}
		}
	}
	for key, e := range found {
		if !e.blocked {
			continue
		}
		f, grown := w.flows[key], Step
		if f == nil {
			f, grown = &flow{obstacle: Obstacle{Cause: api.CauseOther}}, min(e.waited, Step+latency.Slow)
			w.flows[key] = f
		}
		f.explain(key, e, owned[key.volume])
		if e.progressed {
			*f = flow{obstacle: f.obstacle}
		} else {
			f.grow(grown + f.quiet)
		}
	}
	maps.DeleteFunc(w.served, func(_ disk, s service) bool { return now.Sub(s.at) > 5*time.Minute })
}

func (w *waits) gather(now time.Time, steps []*step) map[flowKey]evidence {
	found := map[flowKey]evidence{}
	for _, s := range steps {
		for i := range s.Commands {
			c := &s.Commands[i]
			key, through := flowKey{disk{c.Volume, c.Snapshot, c.Initiator}, c.Kind}, path{s.node, c.Session}
			e, waited := found[key], max(c.Waiting.Longest, c.LongestDeferred)
			stuck, last := waited >= latency.Slow, w.served[key.disk]
			switch abandoned := last.path != through && now.Sub(last.at) <= waited-Step; {
			case stuck && abandoned: // since it arrived, the host has gone on by another path
			case stuck, c.Deferred > 0 && c.Served == 0:
				e.blocked, e.waited = true, max(e.waited, waited)
				e.inTransfer = e.inTransfer || c.WaitingInTransfer > 0
			case c.Served > 0:
				e.progressed, w.served[key.disk] = true, service{through, now}
			}
			e.progressed = e.progressed || c.ServedSlowly > 0
			found[key] = e
		}
	}
	return found
}

// explain finds the flow's obstacle in a step. owner may be nil.
func (f *flow) explain(key flowKey, e evidence, owner *Owned) {
	var told Obstacle
	if owner != nil && key.kind == latency.Read {
		told = owner.Reads
	} else if owner != nil {
		told = owner.Writes
	}
	switch {
	case e.inTransfer:
		f.obstacle = Obstacle{Cause: api.CauseHostLink}
	case key.snapshot:
		f.obstacle = Obstacle{Cause: api.CauseS3}
	case told.Cause == "":
		f.unexplained += Step
		if f.unexplained > ownerLag {
			f.obstacle = Obstacle{Cause: api.CauseNode}
		}
	case told.Cause == api.CauseOther: // perhaps it has looked between two attempts, so a known cause stays
		f.unexplained, f.obstacle.Advancing = 0, false
	default:
		f.unexplained, f.obstacle = 0, told
	}
}

func (f *flow) grow(d time.Duration) {
	f.length, f.quiet = f.length+d, 0
	if !f.obstacle.Advancing {
		f.silence += d
		return
	}
	if f.silence > linkGap { // as when each attempt stalls after its first bytes
		f.earlier += f.silence
	}
	f.silence = 0
}

func (f *flow) describe(key flowKey) Wait {
	return Wait{key.volume, key.initiator, key.kind, f.length, f.obstacle, f.earlier+f.silence >= StallAfter}
}

// Stalls returns the waits that are Stalled, the longest first.
func (b *Board) Stalls() (stalls []Wait) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.advanceLocked()
	for key, f := range b.waits.flows {
		if w := f.describe(key); w.Stalled {
			stalls = append(stalls, w)
		}
	}
	slices.SortFunc(stalls, longestFirst)
	return stalls
}

func longestFirst(a, b Wait) int {
	return cmp.Or(cmp.Compare(b.Length, a.Length), slices.Compare(a.Volume[:], b.Volume[:]), cmp.Compare(a.Initiator, b.Initiator), cmp.Compare(a.Kind, b.Kind))
}

// waitingVolumes returns those whose owners should look for obstacles.
func (b *Board) waitingVolumes() map[uuid.UUID]bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.advanceLocked()
	volumes := map[uuid.UUID]bool{}
	for key := range b.waits.flows {
		volumes[key.volume] = true
	}
	return volumes
}
