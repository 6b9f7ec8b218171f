package gc

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"github.com/isergate/isergate/cache/internal/work"
)

// slotKind says who gets a slot of a pool.
type slotKind int

const (
	slotReserved slotKind = iota // flatten and repair, in order of arrival
	slotFair                     // one per relocator, in order of arrival, so that none starves
	slotUrgent                   // the most urgent relocator
	slotKinds
)

// pool bounds the relocations of all volumes at one bucket. Each object in flight holds a slot.
type pool struct {
	width      int                 // slots that one relocator may hold
	index      *semaphore.Weighted // extents that walks of the maps have gathered
	headers    work.Turnstile      // GETs of headers
	buffers    work.Turnstile      // of mergers
	background sync.Mutex          // held by an automatic defragmentation
	relocators atomic.Int64

	mu      sync.Mutex // guards the rest, and the claims
	free    [slotKinds]int
	waiting []*claim // in order of arrival
}

// claim is one relocator's use of a pool.
type claim struct {
	urgency   float64 // the ratio of stored to live bytes; higher for a request
	requested bool    // flatten or repair

	held    [slotKinds]int
	granted chan slotKind
}

// newPool returns a pool of n slots, and a reserved one.
func newPool(n int) *pool {
	return &pool{
		width: n / 2, index: semaphore.NewWeighted(4 * walkExtents), headers: make(work.Turnstile, n/2), buffers: make(work.Turnstile, 2),
		free: [slotKinds]int{slotReserved: 1, slotFair: n / 2, slotUrgent: n - n/2},
	}
}

// take waits for a slot, which the caller returns with give. Calls for one claim must not overlap.
func (p *pool) take(ctx context.Context, c *claim) (slotKind, error) {
	p.mu.Lock()
	c.granted, p.waiting = make(chan slotKind, 1), append(p.waiting, c)
	p.grantLocked()
	p.mu.Unlock()
	select {
	case kind := <-c.granted:
		return kind, nil
	case <-ctx.Done():
	}
	p.mu.Lock()
	p.waiting = slices.DeleteFunc(p.waiting, func(w *claim) bool { return w == c })
	p.mu.Unlock()
	if len(c.granted) > 0 {
		p.give(c, <-c.granted)
	}
	return 0, ctx.Err()
}

func (p *pool) give(c *claim, kind slotKind) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c.held[kind]--
	p.free[kind]++
	p.grantLocked()
}

func (p *pool) grantLocked() {
	for kind := range slotKinds {
		for p.free[kind] > 0 {
			i := p.nextLocked(kind)
			if i < 0 {
				break
			}
			c := p.waiting[i]
			p.waiting = slices.Delete(p.waiting, i, i+1)
			p.free[kind]--
			c.held[kind]++
			c.granted <- kind
		}
	}
}

// nextLocked returns the index of the waiting claim that gets a slot of the given kind, or -1.
func (p *pool) nextLocked(kind slotKind) int {
	best := -1
	for i, c := range p.waiting {
		switch {
		case c.held[slotReserved]+c.held[slotFair]+c.held[slotUrgent] == p.width:
		case kind == slotReserved && c.requested, kind == slotFair && c.held[slotFair] == 0:
			return i
		case kind == slotUrgent && (best < 0 || c.urgency > p.waiting[best].urgency):
			best = i
		}
	}
	return best
}
