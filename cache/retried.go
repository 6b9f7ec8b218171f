package cache

import (
	"maps"
	"sync"
	"time"
)

// A host may queue more writes than the link uploads within CommandWait. Some then end with BUSY, and
// hosts repeat a command only a few times: QEMU seven times, and Linux for three minutes. If each
// attempt went to the end of the line, a long copy would sooner or later have a write that loses them
// all. A repeated write therefore keeps its place.

const (
	// maxRetried bounds the writes that a volume remembers.
	maxRetried = 1024
	// retriedWithin is longer than hosts repeat a command.
	retriedWithin = 10 * time.Minute
)

// retried has the time of the first attempt of each write that was refused for lack of room.
type retried struct {
	mu    sync.Mutex
	first map[Range]time.Time
}

// take forgets a write, and returns when it first arrived, or zero if it is new.
func (r *retried) take(write Range) time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	first := r.first[write]
	delete(r.first, write)
	if time.Since(first) > retriedWithin {
		return time.Time{}
	}
	return first
}

func (r *retried) add(write Range, first time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.first == nil {
		r.first = map[Range]time.Time{}
	}
	if len(r.first) >= maxRetried {
		maps.DeleteFunc(r.first, func(_ Range, t time.Time) bool { return time.Since(t) > retriedWithin })
	}
	if len(r.first) < maxRetried {
		r.first[write] = first
	}
}
