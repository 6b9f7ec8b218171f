package tier

import (
	"context"
	"time"
)

// Writes and drains wait for the cleaner, so that the journal overwrites no cached data.

const maxCleanerWait = 10 * time.Second

// overdue returns nil unless the journal's next segment could overwrite cached data. The channel is
// closed when the cleaner has ended a step, or has met a stalled disk. ownDisk says that the step
// depends only on the journal's disk, and keeps data that would otherwise be downloaded.
func (n *Node) overdue() (step <-chan struct{}, ownDisk bool) {
	switch s := n.cleaner.step.Load(); {
	case s == nil:
	case n.cleaner.adopting.Load():
		if n.pool.Spares() == 0 && n.opt.Journal.NextReused() > 0 {
			return s.done, true
		}
	case s.due != 0 && s.due <= n.opt.Journal.NextReused():
		return s.done, n.cleaner.tight.Load()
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
func (t *Tier) awaitedMove(bytes int64) <-chan struct{} {
	step, ownDisk := t.node.overdue()
	if step == nil {
		return nil
	}
	dirtyBytes, lagging := t.host.Pending()
	if heavy := ownDisk && dirtyBytes > t.node.opt.SegmentBytes/8; lagging || heavy && t.node.cleaner.advance.Add(-bytes) < 0 {
		return step
	}
	return nil
}

// DelaysWrites reports whether AwaitMoves would delay a write of that size.
func (t *Tier) DelaysWrites(bytes int64) bool { return t.awaitedMove(bytes) != nil }

// AwaitMoves delays a write for the cleaner, for at most limit. It fails only if ctx ends.
func (t *Tier) AwaitMoves(ctx context.Context, bytes int64, limit time.Duration) error {
	var timeout <-chan time.Time
	for done := t.awaitedMove(bytes); done != nil; done = t.awaitedMove(bytes) {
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
