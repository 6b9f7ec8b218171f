package scsi

import (
	"context"
	"time"
)

// Limits bound the load that all initiators together put on a logical unit. A rate of 0 is unlimited.
type Limits struct {
	IOPS, BytesPerSecond int64
	// Burst is how much unused allowance accumulates, as time at these rates.
	Burst time.Duration
}

// limiter is two token buckets behind one queue. A command pays when it leaves the queue, so an
// aborted one costs nothing, and it may overdraw, so none is too large.
type limiter struct {
	Limits
	replaced chan struct{} // closed when other limits apply
	head     chan struct{} // held by the first command in the queue; guards what follows
	// When each bucket is full again.
	commandsFull, bytesFull time.Time
}

// SetLimits applies at once, also to waiting commands. Every node that presents the unit needs them.
func (u *LogicalUnit) SetLimits(limits Limits) {
	if old := u.limiter.Load(); old != nil && old.Limits == limits {
		return
	}
	var l *limiter
	if limits.IOPS > 0 || limits.BytesPerSecond > 0 {
		l = &limiter{Limits: limits, replaced: make(chan struct{}), head: make(chan struct{}, 1)}
	}
	if old := u.limiter.Swap(l); old != nil {
		close(old.replaced)
	}
}

// Limited reports whether the unit has limits.
func (u *LogicalUnit) Limited() bool { return u.limiter.Load() != nil }

// Throttling reports whether the limits are keeping a command waiting now.
func (u *LogicalUnit) Throttling() bool {
	l := u.limiter.Load()
	return l != nil && len(l.head) > 0
}

// Throttled returns for how long the limits have kept at least one command waiting.
func (u *LogicalUnit) Throttled() time.Duration { return time.Duration(u.throttled.Load()) }

// metered reports whether limits apply to the command. Path checks, flushes and the one-block
// COMPARE AND WRITE of a cluster file system's heartbeat must not queue behind data.
func (c *call) metered() bool {
	switch c.op.opcode {
	case 0x35, 0x91, 0x9E: // SYNCHRONIZE CACHE, GET LBA STATUS
		return false
	case 0x89:
		return len(c.cdb) > 13 && c.cdb[13] > 1
	}
	return c.op.has(needsMedium) && !c.op.has(freeOfPersistent)
}

// throttle waits until the limits admit the command, and reports false if it was aborted.
func (c *call) throttle(ctx context.Context) bool {
	u := c.unit
	bytes := min(c.cmd.Data.InLength()+c.cmd.Data.OutLength(), int64(u.opt.MaxTransfer)<<u.blockShift())
	for ctx.Err() == nil {
		if l := u.limiter.Load(); l == nil || l.take(ctx, u, bytes) {
			return ctx.Err() == nil
		}
	}
	return false
}

// take reports false if ctx ends or the limiter is replaced first.
func (l *limiter) take(ctx context.Context, u *LogicalUnit, bytes int64) bool {
	select {
	case l.head <- struct{}{}: // without ctx.Done, which costs the transport a goroutine switch
	default:
		select {
		case l.head <- struct{}{}:
		case <-ctx.Done():
			return false
		}
	}
	defer func() { <-l.head }()
	now := time.Now()
	if due := later(l.commandsFull, l.bytesFull).Add(-l.Burst); due.After(now) {
		select {
		case <-time.After(due.Sub(now)):
		case <-l.replaced:
			return false
		case <-ctx.Done():
			return false
		}
		u.throttled.Add(int64(time.Since(now)))
		now = due
	}
	l.commandsFull = later(l.commandsFull, now).Add(timeAt(l.IOPS, 1))
	l.bytesFull = later(l.bytesFull, now).Add(timeAt(l.BytesPerSecond, bytes))
	return true
}

func timeAt(rate, amount int64) time.Duration {
	if rate <= 0 {
		return 0
	}
	return time.Duration(float64(amount) / float64(rate) * float64(time.Second))
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
