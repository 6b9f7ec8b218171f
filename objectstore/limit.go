package objectstore

import (
	"context"
	"sync"

	"github.com/isergate/isergate/internal/fair"
)

type limited struct {
	next     Bucket
	slots    *fair.Slots
	throttle *throttle

	mu                     sync.Mutex // guards what is left for small reads without a slot
	extraReads, extraBytes int
}

// WithLimit returns b with at most n (at least 1) calls under way at once. A call waits for
// its turn until its ctx ends; it fails with ErrTransient then, and nothing was sent.
// The volumes of a cache.Engine get equal shares, and their reads go before background work.
// If n is at least 32, small reads of such volumes may bring the calls up to 256.
//
// While the store throttles a kind of request (see Throttled), calls of that kind are also spaced out
// to the rate that it accepts. Reads go first then too, and background work keeps a quarter.
func WithLimit(b Bucket, n int) Bucket {
	return &limited{next: b, slots: fair.NewSlots(n), throttle: newThrottle(), extraReads: fair.MaxRequests(n) - n, extraBytes: fair.ExtraReadBytes}
}

// enterExtra admits a small read without a slot, if its context allows that and there is room.
func (l *limited) enterExtra(ctx context.Context, bytes int) bool {
	if bytes > fair.SmallReadBytes || !fair.AllowsExtra(ctx) || ctx.Err() != nil {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.extraReads == 0 || l.extraBytes < bytes {
		return false
	}
	l.extraReads, l.extraBytes = l.extraReads-1, l.extraBytes-bytes
	return true
}

func (l *limited) leaveExtra(bytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.extraReads, l.extraBytes = l.extraReads+1, l.extraBytes+bytes
}

// do sends a request when it has its turn and a slot. It waits for the turn first, so that a throttled
// kind of request holds no slots that the others need. bytes is the length of a ranged read.
func (l *limited) do(ctx context.Context, op Op, key string, bytes int, request func() error) error {
	lane, flow := l.throttle.laneOf(op), fair.FlowOf(ctx)
	switch {
	case ctx.Err() != nil, l.throttle.wait(ctx, lane) != nil:
		return ended(ctx, op, key)
	case op == OpGetRange && l.enterExtra(ctx, bytes):
		defer l.leaveExtra(bytes)
	case l.slots.Acquire(ctx, flow) != nil:
		return ended(ctx, op, key)
	default:
		defer l.slots.Release(flow)
	}
	err := request()
	l.throttle.note(lane, err)
	return err
}

func (l *limited) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	return l.do(ctx, OpPut, key, 0, func() error { return l.next.PutIfAbsent(ctx, key, body) })
}

func (l *limited) Get(ctx context.Context, key string, limit int64) (body []byte, err error) {
	err = l.do(ctx, OpGet, key, 0, func() (err error) {
		body, err = l.next.Get(ctx, key, limit)
		return err
	})
	return body, err
}

func (l *limited) GetRange(ctx context.Context, key string, off int64, into []byte) (n int, err error) {
	err = l.do(ctx, OpGetRange, key, len(into), func() (err error) {
		n, err = l.next.GetRange(ctx, key, off, into)
		return err
	})
	return n, err
}

func (l *limited) Head(ctx context.Context, key string) (info Info, err error) {
	err = l.do(ctx, OpHead, key, 0, func() (err error) {
		info, err = l.next.Head(ctx, key)
		return err
	})
	return info, err
}

func (l *limited) List(ctx context.Context, prefix, startAfter string, max int) (page []Info, err error) {
	err = l.do(ctx, OpList, prefix, 0, func() (err error) {
		page, err = l.next.List(ctx, prefix, startAfter, max)
		return err
	})
	return page, err
}

func (l *limited) Delete(ctx context.Context, keys ...string) error {
	return l.do(ctx, OpDelete, "", 0, func() error { return l.next.Delete(ctx, keys...) })
}

func (l *limited) URL() string  { return l.next.URL() }
func (l *limited) Close() error { return l.next.Close() }
