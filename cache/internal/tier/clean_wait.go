package tier

import (
	"context"
	"time"
)

// Writes and drains wait for the cleaner, so that the journal overwrites no cached data.

const maxCleanerWait = 10 * time.Second

// overdue returns nil unless the journal's next segment could overwrite cached data. The channel is
// closed when the cleaner has ended a step, or has met a stalled disk. forSpare says that the journal
// lacks a spare, which depends on its own disk.
func (n *Node) overdue() (step <-chan struct{}, forSpare bool) {
	switch s := n.cleaner.step.Load(); {
	case s == nil:
	case n.cleaner.adopting.Load():
		if n.pool.Spares() == 0 && n.opt.Journal.NextReused() > 0 {
			return s.done, true
		}
	case s.due != 0 && s.due <= n.opt.Journal.NextReused():
		return s.done, false
	}
	return nil, false
}

// AwaitCleaner waits until the journal can begin a segment without overwriting cached data. It gives up
// when ctx ends, or after maxCleanerWait.
func (n *Node) AwaitCleaner(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, maxCleanerWait)
	defer cancel()
	for range 2 { // the second send shows that a whole pass has run
		if n.pool.Spares() > 0 || n.opt.Journal.NextReused() == 0 {
			return
		}
		select {
		case n.cleaner.idle <- struct{}{}:
		case <-n.ctx.Done():
		case <-ctx.Done():
		}
	}
}

// awaitedMove returns the step of the cleaner that the volume's writes must not overtake, or nil. A heavy
// writer waits for the journal's own disk. Otherwise, data that the journal overwrites is fetched again,
// which needs a working bucket.
func (t *Tier) awaitedMove() <-chan struct{} {
	step, forSpare := t.node.overdue()
	if step == nil {
		return nil
	}
	dirtyBytes, lagging := t.host.Pending()
	if heavy := forSpare && dirtyBytes > t.node.opt.SegmentBytes/8; heavy || lagging {
		return step
	}
	return nil
}

// DelaysWrites reports whether AwaitMoves would wait.
func (t *Tier) DelaysWrites() bool { return t.awaitedMove() != nil }

// AwaitMoves delays a write for the cleaner, for at most limit. It fails only if ctx ends.
func (t *Tier) AwaitMoves(ctx context.Context, limit time.Duration) error {
	var timeout <-chan time.Time
	for done := t.awaitedMove(); done != nil; done = t.awaitedMove() {
		if timeout == nil {
			timeout = time.After(limit)
		}
		select {
		case <-done:
		case <-timeout:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
