package journal

import "sync"

// Memory is what holds the payload of an entry, for as long as somebody holds it. Safe for concurrent use.
type Memory interface {
	// Keep holds the memory for the journal, unless it is wanted for something else.
	Keep() bool
	// Hold holds it once more; somebody else does.
	Hold()
	// Leave gives up one hold.
	Leave()
}

// kept are the payloads that were written last, so that they need not be read back: they were written around the page cache, and what was
// just written is what is destaged and read next. Safe for concurrent use.
type kept struct {
	limit int64 // bytes

	mu    sync.Mutex
	list  []keptPayload // guarded by mu: from head on, in the order of the journal
	head  int
	bytes int64
}

type keptPayload struct {
	loc    Location
	blocks uint32
	bytes  int64 // of memory
	length int64 // of pieces together: the last may not fill its block
	pieces [][]byte
	memory Memory
}

// add keeps the payloads of a batch that has Memory, in the place of the oldest.
func (k *kept) add(batch []*Entry) {
	if k.limit == 0 {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, e := range batch {
		n := int64(e.payloadBlocks()) * BlockSize // memory is handed out in whole blocks
		if e.Memory == nil || n > k.limit || !e.Memory.Keep() {
			continue
		}
		for k.bytes+n > k.limit {
			k.dropLocked()
		}
		if len(k.list) == cap(k.list) && k.head > len(k.list)/2 {
			m := copy(k.list, k.list[k.head:])
			clear(k.list[m:])
			k.list, k.head = k.list[:m], 0
		}
		k.list = append(k.list, keptPayload{loc: e.Loc, blocks: e.payloadBlocks(), bytes: n, length: int64(e.PayloadBytes), pieces: e.Payload, memory: e.Memory})
		k.bytes += n
	}
	k.assertBytesLocked()
}

// dropLocked lets go of the oldest.
func (k *kept) dropLocked() {
	p := &k.list[k.head]
	k.bytes -= p.bytes
	p.memory.Leave()
	*p = keptPayload{}
	k.head++
	if k.head == len(k.list) {
		k.list, k.head = k.list[:0], 0
	}
}

// drop lets go of all.
func (k *kept) drop() {
	k.mu.Lock()
	defer k.mu.Unlock()
	for len(k.list) > 0 {
		k.dropLocked()
	}
}

// hold returns the last payload of a segment that begins at or before a block. The caller leaves its memory.
func (k *kept) hold(segment uint64, block uint32) (keptPayload, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	low, high := k.head, len(k.list) // the first that is beyond the block is within [low, high]
	for low < high {
		mid := int(uint(low+high) / 2)
		if l := k.list[mid].loc; l.Segment > segment || l.Segment == segment && l.Block > block {
			high = mid
		} else {
			low = mid + 1
		}
	}
	if low == k.head || k.list[low-1].loc.Segment != segment {
		return keptPayload{}, false
	}
	p := k.list[low-1]
	p.memory.Hold()
	return p, true
}

// read fills into with bytes of the payload at loc, from its byte off on, if it is here.
func (k *kept) read(loc Location, off int64, into [][]byte) bool {
	block := loc.Block + uint32(off/BlockSize)
	p, ok := k.hold(loc.Segment, block)
	if !ok {
		return false
	}
	defer p.memory.Leave()
	off = off%BlockSize + int64(block-p.loc.Block)*BlockSize
	end := off
	for _, b := range into {
		end += int64(len(b))
	}
	if end > p.length {
		return false
	}
	copyPieces(into, p.pieces, off)
	return true
}

// Lend returns the payload at loc if it is still in memory, and otherwise nil. The caller must not
// change it, and leaves the Memory when it is done.
func (j *Journal) Lend(loc Location) ([][]byte, Memory) {
	p, ok := j.kept.hold(loc.Segment, loc.Block)
	if !ok {
		return nil, nil
	}
	if p.loc != loc {
		p.memory.Leave()
		return nil, nil
	}
	return p.pieces, p.memory
}

// copyPieces fills into with what from holds from off on.
func copyPieces(into, from [][]byte, off int64) {
	for off >= int64(len(from[0])) {
		off -= int64(len(from[0]))
		from = from[1:]
	}
	rest := from[0][off:]
	for _, b := range into {
		for len(b) > 0 {
			if len(rest) == 0 {
				from = from[1:]
				rest = from[0]
			}
			n := copy(b, rest)
			b, rest = b[n:], rest[n:]
		}
	}
}

// DropKept lets go of all memory that is kept for readers.
func (j *Journal) DropKept() { j.kept.drop() }
