package backoff

import (
	"context"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"
)

func TestDelaysDoubleUpToTheLimit(t *testing.T) {
	b, seen := New(time.Second, 5*time.Second), map[time.Duration]bool{}
	for range 100 {
		for _, bound := range []time.Duration{1, 2, 4, 5, 5} {
			d := b.Next()
			if bound *= time.Second; d < bound/2 || d > bound {
				t.Fatalf("delay %v with a bound of %v", d, bound)
			}
			seen[d] = true
		}
		b.Reset()
	}
	if len(seen) < 100 {
		t.Errorf("only %d distinct delays: no jitter", len(seen))
	}
}

func TestNoOverflow(t *testing.T) {
	b := New(1, math.MaxInt64)
	for range 100 {
		if d := b.Next(); d <= 0 {
			t.Fatalf("delay %v", d)
		}
	}
}

func TestWaitEndsWithTheContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 61*time.Second)
		defer cancel()
		b := New(time.Minute, time.Hour)
		if err := b.Wait(ctx); err != nil {
			t.Fatal(err)
		}
		if err := b.Wait(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %v", err)
		}
	})
}
