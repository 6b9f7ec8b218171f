// Package hostshare bounds how much of a shared memory pool a host may hold while the gateway waits
// for that host to send or accept data.
//
// The bounds are dynamic, like the thresholds of a shared-buffer switch, so a lone host gets a large
// share and every further host still finds room:
//
//   - A host may hold a quarter of what the other hosts leave of the pool, and at least a sixteenth of
//     the pool.
//   - A queue may hold three quarters of what the host's other queues leave of that. Each session has one
//     queue for small transfers and one for large ones. So a dead path does not stop the host's other
//     paths, and a small read does not wait behind a backup.
//   - A queue that holds nothing may start one transfer of any size while its host is below its limit.
//
// A transfer therefore waits only for transfers of its own host. Ten hosts hold at most 1.08 times the
// pool and each further host a sixteenth, plus one transfer per host. The pool only counts bytes, so
// make it half of the memory that it protects.
package hostshare

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

// smallBytes is the largest transfer of a session's queue for small transfers.
const smallBytes = 64 << 10

// Session identifies an iSCSI session. A scsi.Nexus converts to it. Sessions with the same initiator
// name belong to one host.
type Session struct {
	InitiatorName string
	ISID          [6]byte
	TargetName    string
	PortalGroup   uint16
}

// Direction is a context key. Its value is the *Session for which a command's buffers will wait, and
// nil if they will not: the data came with the command, or the gateway itself is the reader.
type Direction uint8

// Directions of a transfer.
const (
	ToHost Direction = iota
	FromHost
)

// Waits is a context key. Its value, if any, is an *atomic.Int32 that counts the context's calls of Take
// while they wait.
type Waits struct{}

// SessionOf returns the value of d in ctx, or nil.
func SessionOf(ctx context.Context, d Direction) *Session {
	s, _ := ctx.Value(d).(*Session)
	return s
}

// Pool counts what hosts hold. Its methods may be called concurrently.
type Pool struct {
	size int64

	mu    sync.Mutex // guards what follows, and all hosts and queues
	held  int64
	hosts map[string]*host // that hold something

	// Unused values are kept, so that a transfer allocates nothing.
	spareHosts   []*host
	spareQueues  []*queue
	spareWaiters []*waiter
}

type host struct {
	held    int64
	waiting int
	queues  []*queue // that hold something or wait; the first is served first
}

type queue struct {
	host    *host
	session Session
	small   bool
	held    int64
	waiters []*waiter // oldest first
}

type waiter struct {
	bytes   int64
	granted chan struct{} // capacity 1
}

// NewPool returns a pool of size bytes.
func NewPool(size int64) *Pool { return &Pool{size: size, hosts: make(map[string]*host)} }

// Held returns the bytes that all hosts hold.
func (p *Pool) Held() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.held
}

// Claim is one transfer's part of a pool. It can be taken and released repeatedly, by one goroutine
// at a time. A Claim without a session, such as the zero Claim, counts nothing and never waits.
type Claim struct {
	pool    *Pool
	session *Session
	bytes   int64
	queue   *queue // nil unless taken
}

// Claim returns a claim that is not taken yet. s may be nil.
func (p *Pool) Claim(s *Session, bytes int64) Claim { return Claim{pool: p, session: s, bytes: bytes} }

// Taken reports whether the claim's bytes are counted.
func (c *Claim) Taken() bool { return c.queue != nil }

// TryTake is Take without waiting, and reports whether it succeeded.
func (c *Claim) TryTake() bool {
	if c.session == nil || c.Taken() {
		return true
	}
	p := c.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	q, ok := c.tryLocked()
	if !ok {
		p.retireLocked(q)
	}
	return ok
}

// Take waits until the host may hold the claim's bytes, or ctx ends. The caller should hold nothing
// that others need. Taking a claim that is taken does nothing.
func (c *Claim) Take(ctx context.Context) error {
	if c.session == nil || c.Taken() {
		return nil
	}
	p := c.pool
	p.mu.Lock()
	q, ok := c.tryLocked()
	if ok {
		p.mu.Unlock()
		return nil
	}
	w := reuse(&p.spareWaiters)
	if w.bytes = c.bytes; w.granted == nil {
		w.granted = make(chan struct{}, 1)
	}
	q.waiters = append(q.waiters, w)
	q.host.waiting++
	p.mu.Unlock()

	if waits, ok := ctx.Value(Waits{}).(*atomic.Int32); ok {
		waits.Add(1)
		defer waits.Add(-1)
	}
	var err error
	select {
	case <-w.granted:
	case <-ctx.Done():
		err = ctx.Err()
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.spareWaiters = append(p.spareWaiters, w)
	if err == nil {
		c.queue = q
	} else if i := slices.Index(q.waiters, w); i >= 0 {
		q.waiters = slices.Delete(q.waiters, i, i+1)
		q.host.waiting--
		p.returnLocked(q, 0) // the next waiter may be smaller
	} else {
		<-w.granted
		p.returnLocked(q, c.bytes)
	}
	return err
}

// Release returns the claim's bytes, if it is taken.
func (c *Claim) Release() {
	if !c.Taken() {
		return
	}
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	c.pool.returnLocked(c.queue, c.bytes)
	c.queue = nil
}

// tryLocked takes the claim if it is next in its queue and fits. It returns that queue.
func (c *Claim) tryLocked() (*queue, bool) {
	p := c.pool
	q := p.queueLocked(c.session, c.bytes <= smallBytes)
	if len(q.waiters) > 0 || !p.fitsLocked(q, c.bytes) {
		return q, false
	}
	p.addLocked(q, c.bytes)
	c.queue = q
	return q, true
}

func (p *Pool) fitsLocked(q *queue, bytes int64) bool {
	h := q.host
	limit := max((p.size-(p.held-h.held))/4, p.size/16, 1)
	if q.held == 0 {
		return h.held < limit
	}
	return q.held+bytes <= (limit-(h.held-q.held))/4*3
}

func (p *Pool) addLocked(q *queue, bytes int64) {
	p.held += bytes
	q.host.held += bytes
	q.held += bytes
}

// returnLocked takes bytes back from q, and serves the waiters of its host. Queues take turns.
func (p *Pool) returnLocked(q *queue, bytes int64) {
	p.addLocked(q, -bytes)
	h := q.host
	for i := 0; h.waiting > 0 && i < len(h.queues); {
		next := h.queues[i]
		if len(next.waiters) == 0 || !p.fitsLocked(next, next.waiters[0].bytes) {
			i++
			continue
		}
		w := next.waiters[0]
		next.waiters = slices.Delete(next.waiters, 0, 1)
		h.waiting--
		p.addLocked(next, w.bytes)
		w.granted <- struct{}{}
		h.queues = append(slices.Delete(h.queues, i, i+1), next)
	}
	p.retireLocked(q)
}

func (p *Pool) queueLocked(s *Session, small bool) *queue {
	h := p.hosts[s.InitiatorName]
	if h == nil {
		h = reuse(&p.spareHosts)
		p.hosts[s.InitiatorName] = h
	}
	for _, q := range h.queues {
		if q.small == small && q.session == *s {
			return q
		}
	}
	q := reuse(&p.spareQueues)
	q.host, q.session, q.small = h, *s, small
	h.queues = append(h.queues, q)
	return q
}

// retireLocked forgets a queue that is idle, and its host if that was the last queue.
func (p *Pool) retireLocked(q *queue) {
	p.assertHostLocked(q.host)
	if q.held > 0 || len(q.waiters) > 0 {
		return
	}
	h := q.host
	i := slices.Index(h.queues, q)
	h.queues = slices.Delete(h.queues, i, i+1)
	p.spareQueues = append(p.spareQueues, q)
	if len(h.queues) == 0 {
		delete(p.hosts, q.session.InitiatorName)
		p.spareHosts = append(p.spareHosts, h)
	}
}

// reuse takes a value from spare, or makes one.
func reuse[T any](spare *[]*T) *T {
	n := len(*spare)
	if n == 0 {
		return new(T)
	}
	v := (*spare)[n-1]
	*spare = (*spare)[:n-1]
	return v
}
