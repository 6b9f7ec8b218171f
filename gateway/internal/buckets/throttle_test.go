package buckets

import (
	"context"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
)

var errSlowDown = faulty.Refusal(503, "SlowDown", nil)

// openStore returns a set that has attached store as its main bucket.
func openStore(t *testing.T, store objectstore.Bucket) (*Set, objectstore.Bucket) {
	t.Helper()
	catalogue, err := catalog.OpenFile(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	set, err := New(config.Bucket{URL: "s3://bucket", Requests: 32}, t.TempDir(), func() catalog.Store { return catalogue }, mustMetrics(t), events.New(log), log)
	if err != nil {
		t.Fatal(err)
	}
	set.OpenWith(func(context.Context, string, objectstore.Options) (objectstore.Bucket, error) { return store, nil })
	b, err := set.Open(t.Context(), set.Main)
	if err != nil {
		t.Fatal(err)
	}
	return set, b
}

// wantState checks whether the main bucket is "fine", "throttled" or "unreachable".
func wantState(t *testing.T, set *Set, want, when string) {
	t.Helper()
	use, got := set.WithThrottling(set.InUse(set.catalog().State()))[0], ""
	if use.Since != nil {
		got += "unreachable"
	}
	if use.ThrottledSince != nil && strings.Contains(use.Detail, "SlowDown") {
		got += "throttled"
	}
	if got == "" {
		got = "fine"
	}
	if got != want {
		t.Errorf("%s: %s, want %s", when, got, want)
	}
	if set.Explains("", errSlowDown) != (want != "fine") && want != "unreachable" || set.Explains("", objectstore.ErrDenied) && want != "unreachable" {
		t.Errorf("%s: a bucket that is %s excuses the wrong failures", when, want)
	}
}

func TestOneFailureIsNoOutage(t *testing.T) {
	for _, err := range []error{errSlowDown, faulty.Refusal(500, "InternalError", nil), objectstore.ErrUnknown, objectstore.ErrDenied} {
		synctest.Test(t, func(t *testing.T) {
			f := faulty.Wrap(objectstore.NewMem())
			set, b := openStore(t, f)
			f.Add(faulty.Fault{Op: objectstore.OpPut, Times: 1, Err: err})
			_ = b.PutIfAbsent(t.Context(), "k", nil)
			time.Sleep(10 * time.Second) // the retry is slow
			set.AnnounceOutages(time.Now())
			if wantState(t, set, "fine", err.Error()); len(set.events.All()) > 0 {
				t.Errorf("%v: %+v", err, set.events.All())
			}
			f.Down(err)
			set.Ask(t.Context(), set.Main)
			if since, _ := set.Outage(set.Main); (since == nil) != objectstore.Throttled(err) {
				t.Errorf("every request fails with %v: outage since %v", err, since)
			}
		})
	}
}

func TestTimeoutIsAnOutageUnlessThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h bucketHealth
		_ = h.note(objectstore.OpList, errSlowDown)
		if _ = h.note(objectstore.OpList, context.DeadlineExceeded); h.reported() != nil {
			t.Error("the deadline of a throttled caller is an outage")
		}
		time.Sleep(time.Minute)
		if _ = h.note(objectstore.OpPut, os.ErrDeadlineExceeded); h.reported() == nil {
			t.Error("a silent store is no outage")
		}
	})
}

func TestRefusingEverythingBecomesAnOutage(t *testing.T) {
	for _, op := range []objectstore.Op{objectstore.OpList, objectstore.OpPut} {
		synctest.Test(t, func(t *testing.T) {
			f := faulty.Wrap(objectstore.NewMem())
			set, b := openStore(t, f)
			request := func(seconds int) {
				for range 10 * seconds {
					if time.Sleep(100 * time.Millisecond); op == objectstore.OpPut {
						_ = b.PutIfAbsent(t.Context(), "k", nil)
					} else {
						_, _ = b.List(t.Context(), "", "", 1)
					}
				}
			}
			f.Down(errSlowDown)
			request(8)
			wantState(t, set, "fine", "after 8 s")
			request(7)
			wantState(t, set, "throttled", "after 15 s")
			request(60)
			wantState(t, set, "unreachable", "after 75 s")
			f.Down(nil)
			request(1)
			wantState(t, set, "fine", "afterwards")
		})
	}
}

// rateLimited throttles listings.
type rateLimited struct {
	objectstore.Bucket
	limit *rate.Limiter
}

func (s rateLimited) List(ctx context.Context, prefix, after string, n int) ([]objectstore.Info, error) {
	if time.Sleep(100 * time.Millisecond); !s.limit.Allow() {
		return nil, errSlowDown
	}
	return s.Bucket.List(ctx, prefix, after, n)
}

func TestLastingThrottlingIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := rateLimited{objectstore.NewMem(), rate.NewLimiter(15, 15)}
		set, b := openStore(t, store)
		ctx, cancel := context.WithCancel(t.Context())
		var load sync.WaitGroup
		defer load.Wait()
		defer cancel()
		for range 8 {
			load.Go(func() {
				for ctx.Err() == nil {
					_, _ = b.List(ctx, "", "", 1)
				}
			})
		}
		time.Sleep(25 * time.Second)
		wantState(t, set, "fine", "after 25 s")
		time.Sleep(25 * time.Second)
		for range 60 {
			time.Sleep(time.Second)
			wantState(t, set, "throttled", "under the limit")
		}
		store.limit.SetLimit(rate.Inf)
		time.Sleep(30 * time.Second)
		wantState(t, set, "throttled", "in a pause")
		time.Sleep(throttledStays)
		wantState(t, set, "fine", "afterwards")
	})
}

func TestThrottlingDoesNotDelayAStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := faulty.Wrap(objectstore.NewMem())
		set, _ := openStore(t, f)
		clear(set.attached) // as after a restart
		f.Down(errSlowDown)
		began := time.Now()
		if _, err := set.Open(t.Context(), set.Main); err != nil || time.Since(began) > examineKnown {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}
