package journal

import "github.com/isergate/isergate/internal/invariants"

// assertSpaceLocked may be called only by the goroutine that commits, because the ledger lacks a
// segment while that goroutine activates it.
func (j *Journal) assertSpaceLocked() {
	if !invariants.Enabled {
		return
	}
	s := &j.space
	invariants.Ordered("J7: 0 <= reserved <= promised <= guaranteed bytes", 0, s.granted, s.promised(), s.guaranteed())
	invariants.Ordered("J7: 0 <= bytes left in the active segment <= usable bytes", 0, s.activeLeft, s.usable)
	invariants.Equal("J7: free segments in the ledger", s.free, len(j.free))
	invariants.Equal("J7: bytes are queued exactly if entries are", s.queued > 0, j.queue.len() > 0)
}

// assertReusableLocked precedes the overwriting of a slot. tail is the one that becomes durable first.
func (s *segment) assertReusableLocked(tail uint64) {
	if !invariants.Enabled {
		return
	}
	invariants.Equal("J6: live generation in a reused slot", s.generation, 0)
	invariants.Ordered("J6: former generation of a reused slot + 1 <= tail", s.former+1, tail)
}

func (s *segment) assertUnpinnedLocked() {
	if !invariants.Enabled {
		return
	}
	invariants.Equal("C10: pins of a segment that becomes free", s.pins, 0)
}

// assertReportable precedes the report that a batch is synced.
func (j *Journal) assertReportable(batch []*Entry) {
	if !invariants.Enabled {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	active, end := j.live[len(j.live)-1], uint32(1)
	for _, e := range batch {
		invariants.Equal("J10: a reported entry is in the active segment", e.Loc.Segment, active.generation)
		invariants.Ordered("J1: end of the previous entry <= start <= end <= blocks used", end, e.Loc.Block, e.Loc.Block+e.payloadBlocks(), active.next)
		end = e.Loc.Block + e.payloadBlocks()
	}
}

func (k *kept) assertBytesLocked() {
	if !invariants.Enabled {
		return
	}
	invariants.Ordered("C10a: 0 <= bytes of kept payloads <= limit", 0, k.bytes, k.limit)
	if len(k.list) == 0 {
		invariants.Equal("C10a: bytes kept without a payload", k.bytes, 0)
	}
}
