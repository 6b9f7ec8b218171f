package buckets

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/buckettest"
)

type lockRig struct {
	*Set
	t           *testing.T
	store       *buckettest.Locked
	coordinator atomic.Bool
}

// runLocks watches a bucket with some objects and a default retention, in simulated time.
func runLocks(t *testing.T, days int, extend bool, test func(r *lockRig)) {
	synctest.Test(t, func(t *testing.T) {
		catalogue, err := catalog.OpenFile(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		defer catalogue.Close()
		r, quiet := &lockRig{t: t, store: buckettest.NewLocked(days)}, slog.New(slog.DiscardHandler)
		r.Set, err = New(config.Bucket{URL: "s3://bucket/prefix", Requests: 4, ExtendLocks: extend}, t.TempDir(),
			func() catalog.Store { return catalogue }, mustMetrics(t), events.New(quiet), quiet)
		if err != nil {
			t.Fatal(err)
		}
		r.OpenWith(func(context.Context, string, objectstore.Options) (objectstore.Bucket, error) { return r.store, nil })
		r.coordinator.Store(true)
		r.put("site/record/a", "volumes/a")
		term := (&jobs.Scheduler{Logger: quiet}).Begin(t.Context(), jobs.Subject{})
		defer term.End()
		r.watchLocks(term, r.coordinator.Load)
		test(r)
	})
}

func (r *lockRig) put(keys ...string) {
	for _, key := range keys {
		if err := r.store.PutIfAbsent(r.t.Context(), key, []byte("x")); err != nil {
			r.t.Fatal(err)
		}
	}
}

// wantFault waits, and then expects one fault whose type and text hold part, or none if that is empty.
func (r *lockRig) wantFault(after time.Duration, part string) {
	r.t.Helper()
	time.Sleep(after)
	if faults := r.lockFaults(); (len(faults) == 1) != (part != "") || !strings.Contains(fmt.Sprint(faults), part) {
		r.t.Fatalf("want a fault with %q, got %+v", part, faults)
	}
}

func TestLocksStayInForce(t *testing.T) {
	const days, old = 5, 1050 // more than a page
	runLocks(t, days, true, func(r *lockRig) {
		for i := range old {
			r.put(fmt.Sprint("volumes/old-", i))
		}
		for i := range 4 * 3 * days {
			r.put(fmt.Sprint("volumes/new-", i))
			r.wantFault(6*time.Hour, "")
			key, first := r.store.FirstEnd()
			if time.Until(first) < days*day/2 {
				r.t.Fatalf("after %d hours, the lock of %s has %v left", 6*(i+1), key, time.Until(first))
			}
			if got := r.Reach(); len(got) != 1 || got[0].LockedUntil.Before(time.Now()) || got[0].LockedUntil.After(first) {
				r.t.Fatalf("the first lock ends at %v, but the report is %+v", first, got)
			}
		}
		totals, _ := r.Meter.Totals()
		reads, extensions := r.store.Requests()
		if extensions > 8*(old+62) || reads > 17*(old+62) {
			r.t.Errorf("%d reads and %d extensions in three periods", reads, extensions)
		}
		// The meter also counts the upload of each pass's probe.
		if len(totals) != 1 || totals[0].Job != meter.Lock || totals[0].Get != reads || totals[0].Put < extensions || totals[0].Put > extensions+17 {
			r.t.Errorf("%d reads and %d extensions, but the meter has %+v", reads, extensions, totals)
		}
	})
}

func TestLocksWarnBeforeTheyEnd(t *testing.T) {
	runLocks(t, 4, true, func(r *lockRig) {
		r.wantFault(time.Minute, "")
		r.store.Fail(objectstore.ErrTransient, objectstore.ErrTransient)
		r.wantFault(47*time.Hour, "")
		r.wantFault(2*time.Hour, "locks_ending")
		if time.Sleep(2 * day); !r.Reach()[0].LockedUntil.IsZero() {
			r.t.Errorf("ended locks are reported as in force: %+v", r.Reach())
		}
		r.store.Fail(nil, nil)
		r.wantFault(time.Hour, "")
		r.store.Fail(nil, objectstore.ErrDenied)
		r.wantFault(3*day, "s3:PutObjectRetention")
		r.store.Fail(objectstore.ErrDenied, nil)
		r.wantFault(day, "s3:GetObjectRetention")
		r.coordinator.Store(false)
		if r.wantFault(time.Minute, ""); r.Reach() != nil {
			r.t.Errorf("a former coordinator reports %+v", r.Reach())
		}
	})
}

func TestLocksAreNotExtendedIfThatChangesDates(t *testing.T) {
	runLocks(t, 2, true, func(r *lockRig) {
		r.store.Redate()
		_, before := r.store.FirstEnd()
		r.wantFault(day, "changes an object's date")
		if _, after := r.store.FirstEnd(); !after.Equal(before) {
			r.t.Errorf("the first lock ends at %v instead of %v", after, before)
		}
	})
}

func TestLocksWithoutExtension(t *testing.T) {
	runLocks(t, 2, false, func(r *lockRig) {
		r.wantFault(23*time.Hour, "")
		r.wantFault(2*time.Hour, "locks_not_extended")
		if reads, extensions := r.store.Requests(); reads+extensions > 0 || !r.Reach()[0].LockedUntil.IsZero() {
			r.t.Errorf("%d reads, %d extensions, and %+v", reads, extensions, r.Reach())
		}
	})
}

func TestExtensionNeedsADefaultRetention(t *testing.T) {
	runLocks(t, 0, true, func(r *lockRig) { r.wantFault(time.Minute, "no bucket or mirror shows a default retention") })
}
