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

type waitCounters struct{ journal, replication, bucket, backpressure waitCounter }

func (w *waitCounters) of(level Level) *waitCounter {
	switch level {
	case Quorum:
		return &w.replication
	case Object:
		return &w.bucket
	}
	return &w.journal
}

type waitCounter struct{ nanoseconds atomic.Int64 }

func (c *waitCounter) add(d time.Duration)      { c.nanoseconds.Add(int64(d)) }
func (c *waitCounter) addSince(began time.Time) { c.add(time.Since(began)) }
func (c *waitCounter) total() time.Duration     { return time.Duration(c.nanoseconds.Load()) }
