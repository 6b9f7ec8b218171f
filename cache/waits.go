package cache

import (
	"sync/atomic"
	"time"
)

// Waits is the total time that a volume's commands have waited since it was opened, by cause. A
// wait counts when it ends. Concurrent commands each count, so the sum can exceed the time passed.
type Waits struct {
	Journal      time.Duration // for this node's journal to sync
	Replication  time.Duration // for quorum, beyond that
	Bucket       time.Duration // for a read miss, or for the object level
	Backpressure time.Duration // for dirty budget, journal space or memory
}

// Waits does not block.
func (v *Volume) Waits() Waits {
	w := &v.waits
	return Waits{w.journal.total(), w.replication.total(), w.bucket.total(), w.backpressure.total()}
}

// Obstacles says what a volume's commands are waiting for at one moment.
type Obstacles struct {
	Download bool // a read waits for the bucket
	Upload   bool // a command waits for the level object
	Room     bool // a write waits for dirty budget, journal space or memory
	Journal  bool // this node's journal disk does not answer
	Replicas bool // records of the journal have not been committed for a while

	// Downloading and Uploading mean that the link to the bucket is moving data, or that the upload limit
	// holds it back.
	Downloading, Uploading bool
}

// Obstacles judges progress by the last while.
func (v *Volume) Obstacles(while time.Duration) Obstacles {
	w, committed := &v.waits, v.committed.get()
	return Obstacles{
		Download: w.misses.Load() > 0, Upload: w.bucket.waiting.Load() > 0, Room: w.backpressure.waiting.Load() > 0,
		Journal:     v.e.JournalHung() >= while,
		Replicas:    v.replicated && committed.LSN < v.local.get().LSN && time.Since(committed.Time) >= while,
		Downloading: v.tier.Advancing(while), Uploading: v.destage.Advancing(while),
	}
}

type waitCounters struct {
	journal, replication, bucket, backpressure waitCounter

	misses atomic.Int32 // reads that wait for the bucket now
}

func (w *waitCounters) of(level Level) *waitCounter {
	switch level {
	case Quorum:
		return &w.replication
	case Object:
		return &w.bucket
	}
	return &w.journal
}

type waitCounter struct {
	nanoseconds atomic.Int64
	waiting     atomic.Int32 // between begin and end
}

func (c *waitCounter) begin() time.Time {
	c.waiting.Add(1)
	return time.Now()
}

func (c *waitCounter) end(began time.Time) {
	c.waiting.Add(-1)
	c.addSince(began)
}

func (c *waitCounter) add(d time.Duration)      { c.nanoseconds.Add(int64(d)) }
func (c *waitCounter) addSince(began time.Time) { c.add(time.Since(began)) }
func (c *waitCounter) total() time.Duration     { return time.Duration(c.nanoseconds.Load()) }
