package work

import (
	"maps"
	"sync"
	"time"
)

// A host may queue more commands than a link carries within their timeout. Some then end with BUSY, and
// hosts repeat a command only a few times: QEMU seven times, and Linux for three minutes. If each
// attempt went to the end of the line, a long copy would sooner or later have a command that loses them
// all. A repeated command therefore keeps its place.

const (
	// maxRetries bounds the commands that a Retries remembers.
	maxRetries = 1024
	// RetryWithin is longer than hosts repeat a command.
	RetryWithin = 10 * time.Minute
)

// Retries has the time of the first attempt of each command that has timed out in a line. The zero
// value is ready, and methods may be called concurrently.
type Retries[K comparable] struct {
	mu    sync.Mutex
	first map[K]time.Time
}

// Take forgets a command, and returns when it first arrived, or zero if it is new.
func (r *Retries[K]) Take(command K) time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	first := r.first[command]
	delete(r.first, command)
	if time.Since(first) > RetryWithin {
		return time.Time{}
	}
	return first
}

// Add remembers when a command first arrived, unless too many are waiting for their retry.
func (r *Retries[K]) Add(command K, first time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.first == nil {
		r.first = map[K]time.Time{}
	}
	if len(r.first) >= maxRetries {
		maps.DeleteFunc(r.first, func(_ K, t time.Time) bool { return time.Since(t) > RetryWithin })
	}
	if len(r.first) < maxRetries {
		r.first[command] = first
	}
}
