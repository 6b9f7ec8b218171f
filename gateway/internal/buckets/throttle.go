package buckets

import (
	"errors"
	"net"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
)

const (
	// A store that throttles every request of a kind is reported as throttling after stoppedAfter, which
	// is when failing uploads become a problem, and as unreachable after refusedAfter.
	stoppedAfter = 10 * time.Second
	refusedAfter = 20 * time.Second
	// throttledAfter is how long throttling must slow requests down to be reported.
	throttledAfter = 30 * time.Second
	// throttledStays is how long that report stays, because a pause in the requests shows nothing.
	throttledStays = time.Minute
)

// confirmLocked counts the latest failure of t, and decides whether the trouble is certain. Throttling
// must last, and a failure that a retry may cure must happen twice.
func (h *bucketHealth) confirmLocked(t *trouble) {
	if objectstore.Throttled(t.err) {
		t.failures, t.certain = 0, t.certain || t.last.Sub(t.since) >= refusedAfter
		h.slowDown = *t
		return
	}
	// A timeout has lasted already, unless the caller has spent its time waiting for a throttling store.
	var network net.Error
	timeout := errors.As(t.err, &network) && network.Timeout()
	if timeout && t.last.Sub(h.slowDown.last) < outageProbe {
		return
	}
	class := objectstore.Classify(t.err)
	curable := class == objectstore.ClassTransient || class == objectstore.ClassDenied
	t.failures++
	t.certain = t.certain || t.failures > 1 || timeout || !curable
}

// throttledSince returns since when the store has been throttling, and its last refusal. The time is
// zero unless that has lasted.
func (a *attachment) throttledSince() (time.Time, error) {
	since, lasted := objectstore.Throttling(a.limited)
	h := &a.health
	h.mu.Lock()
	defer h.mu.Unlock()
	stays := time.Since(h.throttled.last) < throttledStays
	if lasted >= throttledAfter {
		if h.throttled.last = since.Add(lasted); !stays {
			h.throttled.since = since
		}
	}
	if lasted >= throttledAfter || stays {
		return h.throttled.since, h.slowDown.err
	}
	for _, t := range h.by {
		ongoing := t.last.After(t.since) && time.Since(t.last) < stoppedAfter
		if ongoing && objectstore.Throttled(t.err) && time.Since(t.since) >= stoppedAfter {
			return t.since, t.err
		}
	}
	return time.Time{}, nil
}

// WithThrottling completes the result of InUse for the reachable buckets whose stores throttle this node.
func (b *Set) WithThrottling(all []api.BucketUse) []api.BucketUse {
	for i := range all {
		use := &all[i]
		if a := b.attachment(use.URL); a.usable() && use.Since == nil && use.FullSince == nil {
			if since, err := a.throttledSince(); err != nil {
				use.ThrottledSince, use.Detail = new(since.UTC()), detail(err)
			}
		}
	}
	return all
}
