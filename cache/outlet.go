package cache

import (
	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/gc"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/tier"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/internal/fair"
)

// outlet is what the volumes of one bucket share. A bucket that hangs holds nothing of the others.
type outlet struct {
	link    *home.Link
	fetcher *tier.Fetcher
	lanes   *destage.Lanes
	slots   gc.Slots

	// room bounds what reads that wait for the bucket hold of the memory for reads: half of it.
	// Reads of other buckets and of the journal go on in the rest. See shareOf.
	room budget
	// roomTurn is held by the one read that waits for room, so that volumes take turns.
	roomTurn *fair.Slots
	// smallRoom lets small reads pass large ones that have filled the room.
	smallRoom budget
}

func (e *Engine) outletOf(url string) *outlet {
	e.outletsMu.Lock()
	defer e.outletsMu.Unlock()
	o := e.outlets[url]
	if o == nil {
		o = &outlet{
			link: home.NewLink(), fetcher: e.tier.NewFetcher(), roomTurn: fair.NewSlots(1),
			slots: gc.NewSlots(min(int(e.opt.ArenaBytes/4/e.opt.MaxObjectBytes), e.opt.DestageParallel)),
			lanes: e.destage.NewLanes(e.opt.objectBuffers(), e.opt.spareBuffers(), e.opt.BucketRequests),
		}
		o.room.limit, o.smallRoom.limit = roomParts, allMemory/2-roomParts
		e.outlets[url] = o
	}
	return o
}

// roomShare is what a read holds of an outlet's room and smallRoom.
type roomShare struct{ main, small int64 }

// tryRoom takes a read's share, unless the read has to wait for it.
func (o *outlet) tryRoom(held *roomShare, share, bytes int64) bool {
	switch main := min(share, roomParts); {
	case o.room.tryAcquire(main):
		held.main = main
		if share > main && !o.smallRoom.tryAcquire(share-main) {
			o.leaveRoom(held)
			return false
		}
		held.small = share - main
	case bytes <= fair.SmallReadBytes && o.smallRoom.tryAcquire(share):
		held.small = share
	default:
		return false
	}
	return true
}

// awaitRoom waits for a read's share. One that exceeds the room takes the rest from smallRoom, so that
// small reads do not add to it.
func (o *outlet) awaitRoom(p *work.Timeout, w *budgetWaiter, held *roomShare, share int64) error {
	main := min(share, roomParts)
	if err := o.room.acquire(p.Context(), w, p.Deadline(), main); err != nil {
		return err
	}
	held.main = main
	if share > main {
		if err := o.smallRoom.acquire(p.Context(), w, p.Deadline(), share-main); err != nil {
			return err
		}
		held.small = share - main
	}
	return nil
}

// leaveRoom returns what a read holds. It may be called again.
func (o *outlet) leaveRoom(held *roomShare) {
	if held.main > 0 {
		o.room.release(held.main)
	}
	if held.small > 0 {
		o.smallRoom.release(held.small)
	}
	*held = roomShare{}
}

// allMemory is all the memory for reads, in the parts that rooms count.
const allMemory = 1 << 20

// roomParts is the size of a room. With smallRoom, it makes up half of the memory.
const roomParts = allMemory/2 - allMemory/32

// shareOf is what a read takes of the rooms: its part of the arena. One that is too large for them
// takes all of both, and more of the memory than half.
func (e *Engine) shareOf(bytes int64) int64 {
	return min(max(bytes*allMemory/(e.opt.ArenaBytes/4), 1), allMemory/2)
}
