package arena

import "github.com/isergate/isergate/internal/invariants"

// assertPagesLocked checks invariant C10b of ../DESIGN.md.
func (a *Arena) assertPagesLocked() {
	if !invariants.Enabled {
		return
	}
	b := &a.buddies
	invariants.Ordered("C10b: 0 <= free pages <= pages", 0, b.free, len(b.state))
	invariants.Equal("C10b: waiters that Wanted sees", int(a.waiters.Load()), a.waiting.n)
	if w := a.waiting.head; w != nil {
		invariants.Ordered("C10b: free pages + 1 <= pages that the first waiter needs", b.free+1, pages(w.n))
	}
	if b.free == len(b.state) {
		for _, head := range b.heads[:maxOrder] {
			invariants.True("C10b: an empty arena consists of whole chunks", head < 0)
		}
	}
}
