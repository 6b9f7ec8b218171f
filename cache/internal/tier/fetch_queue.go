package tier

import (
	"context"
	"time"

	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/internal/fair"
)

// A fetch that cannot start at once waits in a queue of its volume and priority. The queues of a lane
// take turns, one fetch each, so a long queue delays only its own volume.

// queueID names a queue. The queue exists while its goroutine runs.
type queueID struct {
	t   *Tier
	pri priority
}

// enqueueLocked starts a fetch, or queues it for a volume at its present priority.
func (f *Fetcher) enqueueLocked(t *Tier, g *fetch) {
	id := queueID{t, g.pri}
	queue, running := f.queues[id]
	switch {
	case f.waiting[g.pri.lane()] == 0 && f.hasRoomLocked(g):
		f.startLocked(g)
	case g.pri == ahead && len(queue) >= maxQueuedAhead:
		f.failLocked(g, work.ErrBusy)
	case running:
		f.queues[id] = append(queue, g)
	case t.node.spawn(func() { f.dispatch(id) }):
		f.queues[id] = []*fetch{g}
		f.waiting[g.pri.lane()]++
	default:
		f.failLocked(g, work.ErrClosed)
	}
}

// dispatch starts the fetches of one queue, until it is empty.
func (f *Fetcher) dispatch(id queueID) {
	turn, flow := f.turns[id.pri.lane()], fair.Flow{Volume: id.t.env.ID, Urgent: id.pri == ahead || id.pri == repeated}
	for more := true; more; turn.Release(flow) {
		_ = turn.Acquire(context.Background(), flow) // the holder waits only for fetches, which end
		more = f.startNext(id)
	}
}

// startNext waits for room, starts the first fetch of a queue, and reports whether more are left. It
// removes a queue that is empty.
func (f *Fetcher) startNext(id queueID) (more bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for started := false; !started && len(f.queues[id]) > 0; {
		queue := f.queues[id]
		switch g := queue[0]; {
		case g.state != fetchQueued || g.pri != id.pri:
		case g.pri == ahead && time.Since(g.queued) > readAheadExpiry && !g.awaitedLocked():
			f.failLocked(g, work.ErrBusy)
		case f.hasRoomLocked(g):
			f.startLocked(g)
			started = true
		default:
			f.room.Wait()
			continue
		}
		queue[0], f.queues[id] = nil, queue[1:]
	}
	if len(f.queues[id]) > 0 {
		return true
	}
	delete(f.queues, id)
	f.waiting[id.pri.lane()]--
	f.room.Broadcast()
	return false
}

// countRetry counts the start of a retry, or its end. Otherwise each refused fetch would make room for a
// new one, while its retry keeps the store busy.
func (f *Fetcher) countRetry(n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.retries += n
	f.room.Broadcast()
}

// hasExtraLocked reports whether a fetch may run beyond the bucket's limit.
func (f *Fetcher) hasExtraLocked(g *fetch) bool {
	if g.pri != demand {
		return f.mayWidenLocked(g)
	}
	return g.isSmall() && f.extra < int(f.timing.extra) || f.mayOvertakeLocked(g)
}

func (f *Fetcher) hasRoomLocked(g *fetch) bool {
	used := f.buffers[g.pri.lane()]
	switch {
	case g.pri == demand:
		excused := min(f.extra, int(f.timing.extra)) // after a setback, the others count against the limit
		hasRequest := f.gets[0]+f.retries-excused < f.requests || f.hasExtraLocked(g)
		return used == 0 || hasRequest && used+wireBytes(g.n) <= f.memory/3+min(f.guessed+g.guessBuffer(), f.memory/3)
	case f.demandWaitsLocked():
		return false
	}
	share := backgroundShare(f.requests)
	hasRequest := f.gets[0]+f.gets[1]-f.width.running < share || f.gets[0] < share && f.hasExtraLocked(g)
	return used == 0 || hasRequest && used+wireBytes(g.n) <= f.timing.limit
}
