package transfer

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestTimeoutCountsFromTheLastProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		outer := WithTimeout(t.Context(), 10*time.Second)
		defer outer.Stop()
		inner := WithTimeout(outer, time.Minute)
		defer inner.Stop()
		derived, cancel := context.WithCancel(inner)
		defer cancel()
		began := time.Now()
		for range 10 {
			time.Sleep(9 * time.Second)
			WatchOf(derived).Advance()
		}
		<-derived.Done()
		if took := time.Since(began); took != 100*time.Second || inner.Latency() != 9*time.Second || inner.Silence() != 10*time.Second {
			t.Errorf("it ended after %s, with a latency of %s and a silence of %s", took, inner.Latency(), inner.Silence())
		}
		for _, err := range []error{outer.Err(), inner.Err(), derived.Err(), context.Cause(derived)} {
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("got %v, want the error of a deadline", err)
			}
		}
	})
}

func TestCancellationIsNoTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parent, cancel := context.WithCancel(t.Context())
		stopped, child := WithTimeout(t.Context(), time.Second), WithTimeout(parent, time.Second)
		defer child.Stop()
		stopped.Stop()
		cancel()
		time.Sleep(time.Minute)
		WatchOf(parent).Advance() // it has no watch
		if !errors.Is(stopped.Err(), context.Canceled) || !errors.Is(child.Err(), context.Canceled) {
			t.Errorf("got %v and %v", stopped.Err(), child.Err())
		}
	})
}
