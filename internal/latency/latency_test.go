package latency

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

func TestP99IsAtMostAQuarterTooHigh(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		var halves [2]Sum
		times := make([]time.Duration, 1+random.IntN(1000))
		scale := 10 * time.Microsecond << random.IntN(20)
		for i := range times {
			times[i] = scale + time.Duration(random.ExpFloat64()*float64(scale))
			halves[i%2].Observe(times[i])
		}
		slices.Sort(times)
		sum := halves[0]
		sum.Add(&halves[1])
		if got, want := sum.P99(), times[len(times)-1-len(times)/100]; got < want || got > want*5/4+time.Microsecond {
			t.Fatalf("%d commands: %v, want %v", len(times), got, want)
		}
	}
}

func TestExtremes(t *testing.T) {
	var s Sum
	if s.P99() != 0 {
		t.Errorf("no commands: %v", s.P99())
	}
	for _, d := range []time.Duration{-1, 0, 63 * time.Microsecond, 64 * time.Microsecond, time.Hour} {
		s.Observe(d)
	}
	if s.P99() != time.Hour || s.Below(64*time.Microsecond) != 3 || s.Below(128*time.Microsecond) != 4 {
		t.Errorf("%+v", s)
	}
}
