package readcache

import "github.com/isergate/isergate/internal/invariants"

// assertFreeLocked precedes the return of f to the free frames.
func (c *Cache) assertFreeLocked(f *frame) {
	if !invariants.Enabled {
		return
	}
	invariants.Equal("RC8: references to a frame that becomes free", f.refs, 0)
	invariants.True("RC8: a free frame is not in the index", !f.kept)
	others := len(c.frames) - len(c.free) - 1
	invariants.Ordered("RC10: 0 <= referenced frames <= frames in use", 0, c.pinned, others)
	invariants.Ordered("RC10: indexed frames <= frames in use", len(c.index), others)
}

// assertAssignable precedes the use of slot s for a line.
func (x *index) assertAssignable(s uint32) {
	if !invariants.Enabled {
		return
	}
	invariants.Ordered("RC6: 1 <= assigned slot <= allocated slots", 1, s, x.slots)
	invariants.Equal("RC6: list of a slot that is assigned", x.entries[s].list, listFree)
	var listed uint32
	for _, l := range x.lists {
		listed += l.n
	}
	invariants.Ordered("RC5: listed slots <= allocated slots <= entries", listed, x.slots, uint32(len(x.entries)-1))
}
