// Package fair shares a fixed number of slots among volumes.
package fair

import (
	"container/list"
	"context"
	"sync"
)

// Flow is one user of slots.
type Flow struct {
	Volume [16]byte
	Urgent bool // a command waits for the work; otherwise it is background work
}

type flowKey struct{}

// WithFlow returns a context whose work counts for f.
func WithFlow(ctx context.Context, f Flow) context.Context {
	return context.WithValue(ctx, flowKey{}, f)
}

// FlowOf returns the flow of a context. Contexts without one share the zero Flow.
func FlowOf(ctx context.Context) Flow {
	f, _ := ctx.Value(flowKey{}).(Flow)
	return f
}

// Slots is a semaphore with a queue per flow. One flow can take all slots while no other waits.
// A free slot goes to the waiting flow that holds the fewest, and to equal flows in turn. Urgent flows
// go first, except that background work keeps a quarter of the slots. Safe for concurrent use.
type Slots struct {
	mu                 sync.Mutex
	size               int
	flows              map[Flow]*flow // those that hold or wait
	urgent, background class
}

type class struct {
	held    int
	waiting list.List // of *flow, least recently served first
}

type flow struct {
	id      Flow
	held    int
	waiters list.List     // of chan struct{}, closed by the grant
	turn    *list.Element // in class.waiting; nil without waiters
}

// NewSlots returns n slots, or one if n is less.
func NewSlots(n int) *Slots { return &Slots{size: max(n, 1), flows: map[Flow]*flow{}} }

// Acquire waits for a slot until ctx ends. After a success the caller must call Release or Retire.
func (s *Slots) Acquire(ctx context.Context, id Flow) error {
	s.mu.Lock()
	f := s.flows[id]
	if f == nil {
		f = &flow{id: id}
		s.flows[id] = f
	}
	c := s.classOf(id)
	if s.free() { // so nobody waits
		f.held++
		c.held++
		s.mu.Unlock()
		return nil
	}
	granted := make(chan struct{})
	place := f.waiters.PushBack(granted)
	if f.turn == nil {
		f.turn = c.waiting.PushBack(f)
	}
	s.mu.Unlock()

	select {
	case <-granted:
		return nil
	case <-ctx.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-granted:
		s.release(id)
	default:
		f.waiters.Remove(place)
		s.tidy(f)
	}
	return ctx.Err()
}

// Release returns a slot.
func (s *Slots) Release(id Flow) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.release(id)
}

// Retire removes a held slot for good.
func (s *Slots) Retire(id Flow) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.size--
	s.release(id)
}

// Do calls f in a slot of the context's flow.
func (s *Slots) Do(ctx context.Context, f func() error) error {
	id := FlowOf(ctx)
	if err := s.Acquire(ctx, id); err != nil {
		return err
	}
	defer s.Release(id)
	return f()
}

// Held returns how many slots are taken.
func (s *Slots) Held() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.urgent.held + s.background.held
}

func (s *Slots) free() bool { return s.urgent.held+s.background.held < s.size }

func (s *Slots) classOf(id Flow) *class {
	if id.Urgent {
		return &s.urgent
	}
	return &s.background
}

func (s *Slots) release(id Flow) {
	f := s.flows[id]
	f.held--
	s.classOf(id).held--
	s.tidy(f)
	if !s.free() {
		return
	}
	c := &s.urgent
	if c.waiting.Len() == 0 || s.background.waiting.Len() > 0 && s.background.held < s.size/4 {
		c = &s.background
	}
	if f = c.next(); f == nil {
		return
	}
	f.held++
	c.held++
	close(f.waiters.Remove(f.waiters.Front()).(chan struct{}))
	c.waiting.MoveToBack(f.turn)
	s.tidy(f)
}

// next returns the first waiting flow that holds the fewest slots, or nil. It stops at one that holds
// none, so its cost is bounded by the slots and not by the flows.
func (c *class) next() (best *flow) {
	for e := c.waiting.Front(); e != nil && (best == nil || best.held > 0); e = e.Next() {
		if f := e.Value.(*flow); best == nil || f.held < best.held {
			best = f
		}
	}
	return best
}

func (s *Slots) tidy(f *flow) {
	if f.waiters.Len() > 0 {
		return
	}
	if f.turn != nil {
		s.classOf(f.id).waiting.Remove(f.turn)
		f.turn = nil
	}
	if f.held == 0 {
		delete(s.flows, f.id)
	}
}
