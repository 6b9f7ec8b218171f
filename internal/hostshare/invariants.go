package hostshare

import "github.com/isergate/isergate/internal/invariants"

// assertHostLocked checks a host's accounts, on which invariant C11a of cache/DESIGN.md rests.
func (p *Pool) assertHostLocked(h *host) {
	if !invariants.Enabled {
		return
	}
	held, waiting := int64(0), 0
	for _, q := range h.queues {
		invariants.Ordered("C11a: 0 <= bytes of a queue <= of its host <= of all hosts", 0, q.held, h.held, p.held)
		held, waiting = held+q.held, waiting+len(q.waiters)
	}
	invariants.Equal("C11a: a host holds the bytes of its queues", h.held, held)
	invariants.Equal("C11a: waiting transfers of a host", h.waiting, waiting)
	invariants.True("C11a: a transfer waits only for its own host", waiting == 0 || held > 0)
	if len(p.hosts) == 1 {
		invariants.Equal("C11a: bytes held in a pool with one host", p.held, held)
	}
}
