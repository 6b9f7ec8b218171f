package timing

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/latency"
	"github.com/isergate/isergate/objectstore/backoff"
)

const (
	keptSteps = 4 // for a peer that asks late
	// pollTime is how long a peer's request waits for a step.
	pollTime = time.Minute
)

// Sources are the parts of a node that make up its steps.
type Sources struct {
	// Commands returns those since the last call.
	Commands func() []Commands
	// Volumes returns the news of the volumes that this node owns, and the obstacles of the waiting ones.
	Volumes func(waiting map[uuid.UUID]bool) []Owned
	Fleet   *fleet.Fleet
}

// Relay makes this node's steps, and exchanges them with the other nodes.
type Relay struct {
	Board   *Board
	Metrics *Metrics

	mu       sync.Mutex // guards what follows
	sequence int64
	kept     []*step
	made     chan struct{}       // closed at the next step; nil while nobody waits
	fetched  map[uuid.UUID]int64 // the sequence of each peer's newest step
}

// reply answers a peer's request.
type reply struct {
	Index int64   `json:"index"` // by the sender's clock
	Steps []*step `json:"steps"`
}

// Schedule makes and fetches steps during a term.
func (r *Relay) Schedule(term *jobs.Term, from Sources) {
	r.sequence, r.fetched = time.Now().UnixNano(), map[uuid.UUID]int64{}
	var due time.Time // monotonic, so that a step of the clock delays nothing
	next := func() {
		now := time.Now()
		due = now.Add(endOf(indexAt(now.Add(Step/4)) + 1).Sub(now))
	}
	next()
	term.Add(nil, jobs.Job{Next: func(time.Time) time.Time { return due }, Run: func(context.Context) error {
		defer next()
		r.makeStep(from)
		return nil
	}})
	jobs.Each(term, Step, from.Fleet.OnlinePeers, func(node uuid.UUID) *jobs.Term {
		following := term.For(jobs.Subject{})
		following.Once(jobs.Job{Run: func(ctx context.Context) error {
			r.follow(ctx, node, from.Fleet.AtNode(node))
			return nil
		}})
		return following
	})
}

func (r *Relay) makeStep(from Sources) {
	s := &step{Index: indexAt(time.Now().Add(Step / 4)), Commands: from.Commands(), node: from.Fleet.Self}
	waiting := r.Board.waitingVolumes()
	for i := range s.Commands {
		if c := &s.Commands[i]; c.Waiting.Count > 0 || c.Deferred > 0 {
			waiting[c.Volume] = true
		}
	}
	s.Volumes = from.Volumes(waiting)
	r.Metrics.add(s.Commands)
	r.publish(s)
	r.Board.addOwn(s)
}

// publish offers a step to the peers. One idle step tells them to expect no more.
func (r *Relay) publish(s *step) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s.idle() && (len(r.kept) == 0 || r.kept[len(r.kept)-1].idle()) {
		return
	}
	r.sequence++
	s.Sequence = r.sequence
	r.kept = append(r.kept[max(0, len(r.kept)+1-keptSteps):], s)
	if r.made != nil {
		close(r.made)
		r.made = nil
	}
}

// Timings implements api.TimingService.
func (r *Relay) Timings(ctx context.Context, after int64) (json.RawMessage, error) {
	steps, made := r.stepsAfter(after)
	if len(steps) == 0 {
		select {
		case <-made:
			steps, _ = r.stepsAfter(after)
		case <-time.After(pollTime):
		case <-ctx.Done(): // usual at a stop, and no failure to log
		}
	}
	return json.Marshal(reply{indexAt(time.Now()), steps})
}

func (r *Relay) stepsAfter(after int64) (steps []*step, made <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.made == nil {
		r.made = make(chan struct{})
	}
	if after > r.sequence { // of an earlier process, whose clock was ahead
		after = 0
	}
	return slices.DeleteFunc(slices.Clone(r.kept), func(s *step) bool { return s.Sequence <= after }), r.made
}

// follow fetches a peer's steps until ctx ends. Its failures are the symptoms of other problems.
func (r *Relay) follow(ctx context.Context, node uuid.UUID, peer fleet.Node) {
	for pause := time.Duration(0); backoff.Sleep(ctx, pause) == nil && ctx.Err() == nil; {
		r.mu.Lock()
		after := r.fetched[node]
		r.mu.Unlock()
		asking, cancel := context.WithTimeout(ctx, pollTime+fleet.PeerTimeout)
		text, err := peer.Timings(asking, after)
		cancel()
		if err == nil {
			err = r.receive(node, text)
		}
		switch {
		case err == nil:
			pause = 0
		case fleet.Older(err):
			pause = pollTime
		default:
			pause = Step
		}
	}
}

func (r *Relay) receive(node uuid.UUID, text []byte) error {
	var got reply
	if err := json.Unmarshal(text, &got); err != nil {
		return fmt.Errorf("invalid timings: %w", err)
	}
	skew := indexAt(time.Now()) - got.Index
	if skew >= -1 && skew <= 1 { // the reply has only crossed the end of a step
		skew = 0
	}
	for _, s := range got.Steps {
		if s == nil {
			continue
		}
		s.node, s.Index = node, s.Index+skew
		s.Commands = slices.DeleteFunc(s.Commands, func(c Commands) bool { return c.Kind >= latency.Kinds }) // of a newer release
		r.Board.addPeer(s)
		r.mu.Lock()
		r.fetched[node] = s.Sequence
		r.mu.Unlock()
	}
	return nil
}
