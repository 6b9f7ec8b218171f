package objectstore

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/objectstore/backoff"
)

// Throttled reports whether err is a store's request to slow down: status 429 or 503, or an error
// code such as SlowDown. Such an error is of ClassTransient.
func Throttled(err error) bool {
	if err == nil {
		return false
	}
	status, code, _ := httpStatus(err)
	refused := saysSlowDown(status, code) || status == http.StatusServiceUnavailable || errors.Is(err, errKeyRate)
	return refused && Classify(err) == ClassTransient
}

func saysSlowDown(status int, code string) bool {
	return status == http.StatusTooManyRequests || strings.HasPrefix(code, "SlowDown") || strings.Contains(code, "Throttl")
}

// maxRetryAfter bounds the pause that a store can ask for.
const maxRetryAfter = 10 * time.Second

// retryAfter returns the pause that the response in err asks for, or 0. It ignores a date.
func retryAfter(err error) time.Duration {
	var response *smithyhttp.ResponseError
	if !Answered(err) || !errors.As(err, &response) {
		return 0
	}
	seconds, _ := strconv.ParseUint(response.Response.Header.Get("Retry-After"), 10, 16)
	return min(time.Duration(seconds)*time.Second, maxRetryAfter)
}

// Throttling returns since when a bucket from WithLimit has been slowed down by its store, and for
// how long that has been observed. Both are zero if it is not slowed down, and for other buckets.
func Throttling(b Bucket) (since time.Time, lasted time.Duration) {
	l, ok := b.(*limited)
	if !ok {
		return time.Time{}, 0
	}
	t := l.throttle
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.seen) > throttleGap {
		return time.Time{}, 0
	}
	return t.since, t.last.Sub(t.since)
}

// The parameters of the rate control. DESIGN.md explains them.
const (
	// A window ends after minWindow if it has windowRequests, and otherwise after maxWindow.
	minWindow      = time.Second
	maxWindow      = 3 * time.Second
	windowRequests = 20
	// A window is overloaded if it has at least minRefused refusals, and more than this share.
	toleratedShare = 0.15
	minRefused     = 3
	// Pacing starts with the third overloaded window in a row. If it has not helped by the sixth, it
	// is suspended until the count starts again.
	paceFrom   = 3
	paceUntil  = 6
	paceRetry  = 30
	minRate    = 2.0 // requests per second
	rateMargin = 0.9 // of the rate that the store accepted
	rateStep   = 0.02
	// paceCredit lets requests catch up after a late timer.
	paceCredit = 20 * time.Millisecond
	// throttleGap is the time without an overloaded or paced window that ends a period of throttling.
	throttleGap = 10 * time.Second
)

// throttle adapts the rate of requests to a store's refusals. Each kind of request has a lane of its
// own, because a store may limit or refuse only one.
type throttle struct {
	mu                          sync.Mutex // guards what follows, and the lanes
	reads, puts, lists, deletes lane
	hostWaited                  time.Time // when a host's read last had to wait for its turn
	// The latest period of throttling: its start, and its last windows with refusals and of any kind.
	since, last, seen time.Time
}

type lane struct {
	// line holds the next four requests, of which background work gets at least one.
	line *fair.Slots
	rate float64   // requests per second; 0 means no pacing
	step float64   // by which the rate grows after a window without refusals
	next time.Time // of the next turn

	began             time.Time // of the window
	accepted, refused int       // in the window
	overloaded        int       // windows in a row
}

func newThrottle() *throttle {
	t := new(throttle)
	for _, l := range []*lane{&t.reads, &t.puts, &t.lists, &t.deletes} {
		l.line = fair.NewSlots(4)
	}
	return t
}

func (t *throttle) laneOf(op Op) *lane {
	switch op {
	case OpPut:
		return &t.puts
	case OpList:
		return &t.lists
	case OpDelete:
		return &t.deletes
	}
	return &t.reads
}

// wait returns when a request may be sent, or with the error of ctx.
func (t *throttle) wait(ctx context.Context, l *lane) error {
	t.mu.Lock()
	paced := l.rate > 0
	t.mu.Unlock()
	if !paced {
		return nil
	}
	return l.line.Do(ctx, func() error {
		if pause := t.reserve(l, fair.FlowOf(ctx).Urgent); pause > 0 {
			return backoff.Sleep(ctx, pause)
		}
		return nil
	})
}

// reserve takes the next turn of a lane, and returns the time until then.
func (t *throttle) reserve(l *lane, urgent bool) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if l.rate == 0 {
		return 0
	}
	now := time.Now()
	pause := max(l.next.Sub(now), -paceCredit)
	l.next = now.Add(pause + time.Duration(float64(time.Second)/l.rate))
	if urgent && pause > 0 && l == &t.reads {
		t.hostWaited = now
	}
	return pause
}

// note counts the outcome of a request. A transient failure other than throttling says nothing about
// the store's limit.
func (t *throttle) note(l *lane, err error) {
	refused := Throttled(err)
	if !refused && Classify(err) == ClassTransient {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	age := now.Sub(l.began)
	shortest := minWindow
	if l.rate == 0 { // react sooner
		shortest /= 3
	}
	complete := age >= maxWindow || age >= shortest && l.accepted+l.refused >= windowRequests
	switch {
	case age > 2*maxWindow: // the lane was idle
		l.rate, l.overloaded = 0, 0
	case complete:
		t.adaptLocked(l, now)
	}
	if complete {
		l.began, l.accepted, l.refused = now, 0, 0
	}
	if refused {
		l.refused++
	} else {
		l.accepted++
	}
}

// adaptLocked sets the rate of a lane at the end of a window.
func (t *throttle) adaptLocked(l *lane, now time.Time) {
	if l.accepted == 0 { // an outage: a lower rate would only delay the recovery
		l.rate, l.overloaded = 0, 0
		return
	}
	seconds, requests := now.Sub(l.began).Seconds(), float64(l.accepted+l.refused)
	overloaded := l.refused >= minRefused && float64(l.refused) > toleratedShare*requests
	if overloaded {
		l.overloaded = l.overloaded%paceRetry + 1
	} else {
		l.overloaded = 0
	}
	switch {
	case l.overloaded >= paceUntil: // the refusals do not depend on the rate
		l.rate = 0
	case overloaded && (l.rate > 0 || l.overloaded >= paceFrom):
		l.rate, l.step = max(rateMargin*float64(l.accepted)/seconds, l.rate/2, minRate), rateStep
	case l.rate > 2*requests/seconds: // the callers need less
		l.rate = 0
	case l.refused > 0:
		l.rate, l.step = l.rate*(1+rateStep), rateStep
	default:
		l.rate, l.step = l.rate*(1+l.step), min(1.5*l.step, 1)
	}
	if l != &t.reads && t.reads.rate > 0 {
		t.balanceLocked(l, now, float64(l.accepted)/seconds)
	}
	if overloaded || l.rate > 0 {
		if now.Sub(t.seen) > throttleGap {
			t.since, t.last = l.began, now
		}
		if t.seen = now; l.refused > 0 {
			t.last = now
		}
	}
}

// balanceLocked moves another lane towards a third of the rate of the paced reads. Refusals in both
// suggest a common limit, which either could otherwise take alone.
func (t *throttle) balanceLocked(l *lane, now time.Time, accepted float64) {
	share := max(t.reads.rate/3, minRate)
	hostsWait := now.Sub(t.hostWaited) < maxWindow
	switch rate := cmp.Or(l.rate, accepted); {
	case rate > share && hostsWait && l.refused > 0:
		l.rate, l.step = max(share, rate/2), rateStep
	case rate < share && l.overloaded == 0:
		l.rate = min(share, 1.2*l.rate)
	case rate < share && l.rate > 0: // the reads leave it no room
		t.reads.rate, t.reads.step = max(rateMargin*t.reads.rate, minRate), rateStep
	}
}
