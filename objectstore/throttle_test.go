package objectstore_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"

	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/faulty"
)

var errSlowDown = faulty.Refusal(http.StatusServiceUnavailable, "SlowDown", nil)

// busyStore answers after 100 ms, and counts the outcomes by key.
type busyStore struct {
	objectstore.Bucket
	mu                sync.Mutex // guards what follows
	refuses           func(objectstore.Op) bool
	accepted, refused map[string]int
}

func (s *busyStore) request(op objectstore.Op, key string) error {
	defer time.Sleep(100 * time.Millisecond)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.refuses != nil && s.refuses(op) {
		s.refused[key]++
		return errSlowDown
	}
	s.accepted[key]++
	return nil
}

func (s *busyStore) PutIfAbsent(_ context.Context, key string, _ []byte) error {
	return s.request(objectstore.OpPut, key)
}

func (s *busyStore) Get(_ context.Context, key string, _ int64) ([]byte, error) {
	return nil, s.request(objectstore.OpGet, key)
}

// run applies a rule for d, and returns the accepted requests per second by key, and the refused share.
func (s *busyStore) run(d time.Duration, refuses func(objectstore.Op) bool) (rates map[string]float64, share float64) {
	s.mu.Lock()
	s.refuses, s.accepted, s.refused = refuses, map[string]int{}, map[string]int{}
	s.mu.Unlock()
	time.Sleep(d)
	s.mu.Lock()
	defer s.mu.Unlock()
	rates = map[string]float64{}
	var accepted, refused int
	for key, n := range s.accepted {
		rates[key], accepted = float64(n)/d.Seconds(), accepted+n
	}
	for _, n := range s.refused {
		refused += n
	}
	return rates, float64(refused) / float64(accepted+refused)
}

// underLoad runs test while callers keep a limited bucket busy, and retry as the cache does. Their keys
// are "host" and "background" for reads, and "upload". Each caller can make 10 requests a second.
func underLoad(t *testing.T, callers map[string]int, test func(*testing.T, *busyStore, objectstore.Bucket)) {
	synctest.Test(t, func(t *testing.T) {
		s := &busyStore{accepted: map[string]int{}, refused: map[string]int{}}
		b := objectstore.WithLimit(s, 32)
		ctx, cancel := context.WithCancel(t.Context())
		var all sync.WaitGroup
		defer all.Wait()
		defer cancel()
		for key, n := range callers {
			ctx := fair.WithFlow(ctx, fair.Flow{Urgent: key == "host"})
			for range n {
				all.Go(func() {
					for retry := backoff.New(50*time.Millisecond, 2*time.Second); ctx.Err() == nil; {
						var err error
						if key == "upload" {
							err = b.PutIfAbsent(ctx, key, nil)
						} else {
							_, err = b.Get(ctx, key, 1)
						}
						if err == nil {
							retry.Reset()
						} else {
							_ = retry.Wait(ctx)
						}
					}
				})
			}
		}
		test(t, s, b)
	})
}

func perSecond(n, burst int) func(objectstore.Op) bool {
	limit := rate.NewLimiter(rate.Limit(n), burst)
	return func(objectstore.Op) bool { return !limit.Allow() }
}

func TestLimitAdaptsToTheStoresRate(t *testing.T) {
	for _, c := range []struct{ limit, burst int }{{15, 15}, {15, 2}, {100, 100}} {
		underLoad(t, map[string]int{"host": 32}, func(t *testing.T, s *busyStore, b objectstore.Bucket) {
			limit := perSecond(c.limit, c.burst)
			_, first := s.run(10*time.Second, limit)
			rates, share := s.run(2*time.Minute, limit)
			t.Logf("%+v: %.1f %% refused at first, then %.1f %% with %.1f requests/s accepted", c, 100*first, 100*share, rates["host"])
			if share > 0.15 || rates["host"] < 0.85*float64(c.limit) {
				t.Error("want under 15 % refused, and 85 % of the limit used")
			}
			if _, lasted := objectstore.Throttling(b); lasted < 100*time.Second {
				t.Errorf("throttling has lasted %v", lasted)
			}
			s.run(20*time.Second, nil)
			rates, _ = s.run(15*time.Second, nil)
			if since, _ := objectstore.Throttling(b); rates["host"] < 300 || !since.IsZero() {
				t.Errorf("after the limit has ended: %v, throttled since %v", rates, since)
			}
		})
	}
}

func TestHostsGoFirstUnderThrottling(t *testing.T) {
	for _, other := range []string{"background", "upload"} {
		underLoad(t, map[string]int{"host": 8, other: 24}, func(t *testing.T, s *busyStore, _ objectstore.Bucket) {
			limit := perSecond(15, 15)
			s.run(30*time.Second, limit)
			// The callers' pauses are random, and the shares can drift for a minute or two.
			rates, share := s.run(20*time.Minute, limit)
			t.Logf("host %.1f/s, %s %.1f/s, %.1f %% refused", rates["host"], other, rates[other], 100*share)
			if rates["host"] < 8.5 || rates[other] < 2 || share > 0.2 {
				t.Error("want most requests for hosts, at least 2 a second for the rest, and under 20 % refused")
			}
		})
	}
}

func TestRandomRefusalsKeepTheRate(t *testing.T) {
	for _, c := range []struct{ share, want float64 }{{0.05, 280}, {0.3, 120}} {
		underLoad(t, map[string]int{"host": 32}, func(t *testing.T, s *busyStore, b objectstore.Bucket) {
			random := rand.New(rand.NewPCG(1, 1))
			rates, _ := s.run(40*time.Second, func(objectstore.Op) bool { return random.Float64() < c.share })
			if since, _ := objectstore.Throttling(b); rates["host"] < c.want || since.IsZero() != (c.share < 0.1) {
				t.Errorf("%+v: %v, throttled since %v", c, rates, since)
			}
		})
	}
}

func TestRefusedVerbSlowsNeitherOthersNorItsRecovery(t *testing.T) {
	isPut := func(op objectstore.Op) bool { return op == objectstore.OpPut }
	for _, lasts := range []time.Duration{1500 * time.Millisecond, 20 * time.Second} {
		underLoad(t, map[string]int{"host": 8, "upload": 8}, func(t *testing.T, s *busyStore, _ objectstore.Bucket) {
			s.run(2500*time.Millisecond, nil)
			if rates, _ := s.run(lasts, isPut); rates["host"] < 70 {
				t.Errorf("while puts are refused for %v: %v", lasts, rates)
			}
			s.run(2200*time.Millisecond, nil) // the callers' longest pause
			if rates, _ := s.run(2*time.Second, nil); rates["upload"] < 70 {
				t.Errorf("after %v: %v", lasts, rates)
			}
		})
	}
	underLoad(t, map[string]int{"host": 8, "upload": 64}, func(t *testing.T, s *busyStore, _ objectstore.Bucket) {
		limit := perSecond(15, 15)
		if rates, _ := s.run(time.Minute, func(op objectstore.Op) bool { return isPut(op) && limit(op) }); rates["host"] < 70 {
			t.Errorf("while puts are limited: %v", rates)
		}
	})
}

func TestThrottled(t *testing.T) {
	for err, want := range map[error]bool{
		errSlowDown:                                            true,
		faulty.Refusal(503, "", nil):                           true,
		faulty.Refusal(429, "", nil):                           true,
		faulty.Refusal(400, "ThrottlingException", nil):        true,
		faulty.Refusal(500, "InternalError", nil):              false,
		fmt.Errorf("%w: %w", objectstore.ErrFull, errSlowDown): false,
		objectstore.ErrTransient:                               false,
		nil:                                                    false,
	} {
		if objectstore.Throttled(err) != want {
			t.Errorf("%v: want %t", err, want)
		}
	}
}

func TestStandardRetries(t *testing.T) {
	const never = time.Hour
	patient := faulty.Refusal(429, "", http.Header{"Retry-After": {"5"}})
	for name, c := range map[string]struct {
		err                   error
		lasts, deadline, ends time.Duration
		callerRetries         bool
		says                  string // empty for success
		requests              int    // at most
	}{
		"short throttling":           {err: errSlowDown, lasts: 8 * time.Second, ends: 8 * time.Second, requests: 40},
		"within a long deadline":     {err: errSlowDown, lasts: 50 * time.Second, deadline: time.Minute, ends: 50 * time.Second, requests: 210},
		"beyond the deadline":        {err: errSlowDown, lasts: never, deadline: 5 * time.Second, ends: 5 * time.Second, says: "kept throttling requests for 5s", requests: 30},
		"endless throttling":         {err: errSlowDown, lasts: never, ends: 30 * time.Second, says: "kept throttling requests for 30s", requests: 130},
		"Retry-After":                {err: patient, lasts: 8 * time.Second, ends: 10 * time.Second, requests: 3},
		"an outage":                  {err: objectstore.ErrTransient, lasts: never, deadline: time.Minute, ends: 2 * time.Second, says: "store unavailable", requests: 15},
		"a caller with its own loop": {err: errSlowDown, lasts: never, callerRetries: true, ends: 2 * time.Second, says: "SlowDown", requests: 15},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, ctx, began := faulty.Wrap(objectstore.NewMem()), t.Context(), time.Now()
			if c.deadline > 0 {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, c.deadline)
				defer cancel()
			}
			if c.callerRetries {
				ctx = objectstore.CallerRetries(ctx)
			}
			b := objectstore.WithRetry(f, objectstore.StandardRetries())
			if strings.Contains(c.says, "kept") { // an outer wrapper must not wait again
				b = objectstore.WithRetry(b, objectstore.RetryOptions{Budget: never})
			}
			f.Down(c.err)
			defer time.AfterFunc(c.lasts, func() { f.Down(nil) }).Stop()
			_, err := b.List(ctx, "", "", 1)
			if (err == nil) != (c.says == "") || !strings.Contains(fmt.Sprint(err), c.says) {
				t.Errorf("%s: %v", name, err)
			}
			if took, n := time.Since(began), f.Calls(objectstore.OpList); (took-c.ends).Abs() > 500*time.Millisecond || n > c.requests {
				t.Errorf("%s: %d requests in %v", name, n, took)
			}
		})
	}
}

func TestDeadlineDuringARetryNamesTheThrottling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := faulty.Wrap(objectstore.NewMem())
		f.Add(faulty.Fault{Times: 1, Err: errSlowDown}, faulty.Fault{Action: faulty.Hang})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err := objectstore.WithRetry(f, objectstore.StandardRetries()).PutIfAbsent(ctx, "k", nil)
		if !objectstore.Throttled(err) || !errors.Is(err, objectstore.ErrUnknown) {
			t.Error(err)
		}
	})
}
