package cache

import (
	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/gc"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/tier"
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

// tryRoom returns the room from which a read has taken its share, or nil if it has to wait.
func (o *outlet) tryRoom(share, bytes int64) *budget {
	switch {
	case o.room.tryAcquire(share):
		return &o.room
	case bytes <= fair.SmallReadBytes && o.smallRoom.tryAcquire(share):
		return &o.smallRoom
	}
	return nil
}

// allMemory is all the memory for reads, in the parts that rooms count.
const allMemory = 1 << 20

// roomParts is the size of a room. With smallRoom, it makes up half of the memory.
const roomParts = allMemory/2 - allMemory/32

// shareOf is what a read takes of a room: its part of the arena. One that is too large for a room
// takes all of it, and more of the memory than half.
func (e *Engine) shareOf(bytes int64) int64 {
	return min(max(bytes*allMemory/(e.opt.ArenaBytes/4), 1), roomParts)
}
