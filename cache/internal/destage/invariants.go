package destage

import "github.com/isergate/isergate/internal/invariants"

func (d *Destager) assertNextLocked(r *Record) {
	if !invariants.Enabled {
		return
	}
	if n := d.queue.len(); n > 0 {
		invariants.Equal("C2a: LSN of the next queued record", r.LSN, d.queue.at(n-1).LSN+1)
	}
}

func (d *Destager) assertQueueLocked() {
	if !invariants.Enabled {
		return
	}
	invariants.Ordered("C3: 0 <= sent <= queued records", 0, d.sent, d.queue.len())
	invariants.Ordered("C3: 0 <= unsent bytes", 0, d.unsent)
	if d.sent == d.queue.len() {
		invariants.Equal("C3: unsent bytes when all records are sent", d.unsent, 0)
	}
}

// assertSentLocked follows the choice of an object's records.
func (d *Destager) assertSentLocked(recs []Record) {
	if !invariants.Enabled {
		return
	}
	d.assertQueueLocked()
	if d.env.Replicated && len(recs) > 0 {
		invariants.Ordered("C14: uploaded LSN <= committed LSN", recs[len(recs)-1].LSN, d.committed)
	}
}

// assertFirstFlight precedes the entry of the oldest upload into the home map. The caller holds landing.
func (d *Destager) assertFirstFlight() {
	if !invariants.Enabled {
		return
	}
	invariants.True("C3: the watermark passes only a stored object", d.flights[0].done)
	if len(d.flights) > 1 {
		invariants.Equal("C3, V3: sequence number of the next upload", d.flights[1].seq, d.flights[0].seq+1)
	}
}

func (c *Builders) assertMemoryLocked() {
	if !invariants.Enabled {
		return
	}
	invariants.Ordered("C3b: 0 <= doubled builders <= half of the pool", 0, c.doubled, c.size/2)
	invariants.Ordered("C3b: idle builders <= pool", len(c.idle), c.size)
}
