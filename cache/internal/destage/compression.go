package destage

import "time"

// An object is stored uncompressed if its volume's backlog threatens writers, and the link would
// carry it faster than the builders compress it. The link's rate is estimated from recent uploads, as
// if all that may run at once took no longer. That is exact for a saturated link. Any other link gets
// more data until it saturates, or the backlog shrinks.

const (
	// minRatedBytes is the least payload that says something about rates. Smaller objects are always
	// compressed.
	minRatedBytes = 1 << 20
	// maxSkipped is how many objects in a row skip compression before its cost is measured again.
	maxSkipped = 31
)

// Backlogger is a Host whose writers can run out of room. Other hosts always compress.
type Backlogger interface {
	// Backlogged reports whether writers will soon be slowed, unless uploads get faster.
	Backlogged() bool
}

// rate is a moving average over about four objects.
type rate struct{ bytes, seconds float64 }

func (r *rate) add(bytes int, took time.Duration) {
	const keep = 0.75
	r.bytes, r.seconds = keep*r.bytes+float64(bytes), keep*r.seconds+took.Seconds()
}

// rates are those of single objects of one bucket.
type rates struct {
	compress rate // of payload
	send     rate // of stored bytes, including waits for the bandwidth limit
	skipped  int
}

// skipsCompression decides for a flight of so much payload. Collection and rescues are meant to
// save space, so they never skip.
func (d *Destager) skipsCompression(f *flight, payload int) bool {
	host, ok := d.host.(Backlogger)
	if !ok || payload < minRatedBytes || f.carried != nil || !host.Backlogged() {
		return false
	}
	c := d.lanes.builders
	_, lent := d.lanes.width()
	c.mu.Lock()
	defer c.mu.Unlock()
	r := &c.rates
	senders, compressors := float64(min(d.node.opt.Parallel, c.size-c.doubled)+lent), float64(cap(d.node.sources))
	linkIsFaster := senders*r.send.bytes*r.compress.seconds > min(senders, compressors)*r.compress.bytes*r.send.seconds
	if !linkIsFaster || r.skipped == maxSkipped {
		return false
	}
	r.skipped++
	return true
}

// compressed records how long an object took to compress.
func (c *Builders) compressed(payload int, took time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rates.compress.add(payload, took)
	c.rates.skipped = 0
}

// sending is the upload of the object that a builder holds.
type sending struct {
	flight *flight // nil if it is not measured
	bytes  int
	since  time.Time
}

// sent records an upload that has ended. A failure leaves the link's rate unknown.
func (r *rates) sent(s sending) {
	switch {
	case s.flight == nil:
	case s.flight.object.Header == nil:
		r.send = rate{}
	default:
		r.send.add(s.bytes, time.Since(s.since))
	}
}
