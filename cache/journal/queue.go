package journal

import (
	"container/heap"
	"time"
)

// queue orders the submitted entries so that volumes share the device by bytes (self-clocked fair
// queueing). An entry's tag is the number of bytes after which it would be done if every volume had
// the device to itself, and the lowest tag goes first. Journal.mu guards it.
type queue struct {
	entries byTag
	last    map[[16]byte]uint64 // the highest tag of each volume that has entries
	clock   uint64              // the tag that was taken last
	highest uint64              // of all tags
	count   uint64              // entries so far

	volume      [16]byte  // of the last independent write
	mixed       bool      // another volume has followed since the last batch
	sharedUntil time.Time // until then, batches are kept short
	owed        bool      // the last batch left out an entry only for its size
}

func (q *queue) len() int     { return len(q.entries) }
func (q *queue) peek() *Entry { return q.entries[0] }

func (q *queue) push(e *Entry) {
	start := q.highest
	if e.Independent {
		start = max(q.clock, q.last[e.Volume])
	}
	if e.Independent && e.Kind.reserved() { // idle volumes journal fences and notes too
		q.mixed = q.mixed || e.Volume != q.volume && q.volume != [16]byte{}
		q.volume = e.Volume
	}
	q.count++
	e.number, e.tag = q.count, start+uint64(e.cost)
	if q.last == nil {
		q.last = map[[16]byte]uint64{}
	}
	q.last[e.Volume], q.highest = e.tag, max(q.highest, e.tag)
	heap.Push(&q.entries, e)
}

func (q *queue) pop() *Entry {
	e := heap.Pop(&q.entries).(*Entry)
	if q.clock = e.tag; q.last[e.Volume] == e.tag {
		delete(q.last, e.Volume)
	}
	return e
}

// sharedFor is how long batches stay short after two volumes have written in turn.
const sharedFor = 10 * time.Second

// shared reports whether more than one volume has written lately.
func (q *queue) shared(now time.Time) bool {
	if q.mixed {
		q.mixed, q.sharedUntil = false, now.Add(sharedFor)
	}
	return now.Before(q.sharedUntil)
}

type byTag []*Entry

func (h byTag) Len() int { return len(h) }
func (h byTag) Less(a, b int) bool {
	return h[a].tag < h[b].tag || h[a].tag == h[b].tag && h[a].number < h[b].number
}
func (h byTag) Swap(a, b int) { h[a], h[b] = h[b], h[a] }
func (h *byTag) Push(e any)   { *h = append(*h, e.(*Entry)) }
func (h *byTag) Pop() any {
	last := len(*h) - 1
	e := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return e
}

// Batches of at most smallBatch bytes measure the cost of a sync, and those of at least shortBatch the
// speed of the device.
const (
	smallBatch = 64 << 10
	shortBatch = 256 << 10
)

// leastRate is how many bytes a second the batches hold at least, up to MaxBatchBytes. Any disk writes
// faster, so the rest of a batch's time is its sync.
const leastRate = 8 << 20

// pace estimates how large a batch must be to use the device well. It belongs to who commits.
type pace struct {
	sync    float64 // seconds of a small batch that nothing else delays
	perByte float64 // seconds of a large one, on average

	last, beforeLast time.Duration // of the newest batches
	lone             int           // how many of the newest batches in a row hold one entry
}

// begin counts a batch before it is written.
func (p *pace) begin(entries int) {
	p.lone = min(p.lone+1, loneBatches)
	if entries > 1 {
		p.lone = 0
	}
}

func (p *pace) note(bytes int64, took time.Duration) {
	p.last, p.beforeLast = took, p.last
	switch {
	case bytes <= smallBatch && p.sync == 0:
		p.sync = took.Seconds()
	case bytes <= smallBatch: // near the minimum: a busy machine must not get longer batches
		p.sync = min(p.sync*1.002, (p.sync+took.Seconds())/2)
	case bytes >= shortBatch:
		p.perByte = follow(p.perByte, max(took.Seconds()-p.sync, took.Seconds()/8)/float64(bytes))
	}
}

// within reports whether one of the two newest batches took less than d. One slow batch thus
// changes nothing, since a preempted thread looks the same.
func (p *pace) within(d time.Duration) bool {
	return p.beforeLast > 0 && min(p.last, p.beforeLast) < d
}

// follow moves an average towards x, and limits the effect of one slow sample.
func follow(average, x float64) float64 {
	if average == 0 {
		return x
	}
	return average + (min(x, 2*average)-average)/8
}

// bytes returns the size at which a batch spends a third of its time on the sync. That estimate
// rises slowly, and not at all under a backlog, so leastRate covers syncs that turn slow.
func (p *pace) bytes() int64 {
	least := max(shortBatch, int64(min(p.last, p.beforeLast).Seconds()*leastRate))
	if p.perByte == 0 {
		return least
	}
	return max(least, int64(min(2*p.sync/p.perByte, MaxSegmentBytes)))
}
