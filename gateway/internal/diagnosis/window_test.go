package diagnosis

import (
	"testing"
	"time"
)

func TestWindowForgets(t *testing.T) {
	var w Window
	now := time.Now()
	reads := func(n int64) Counters { return Counters{Count + Reads: n} }
	want := func(when string, total, count int64, length time.Duration) {
		t.Helper()
		if sum, active := w.Recent(now.Add(time.Second), reads(total)); sum != reads(count) || active != length {
			t.Errorf("%s: %d reads in %v, want %d in %v", when, sum[Count+Reads], active, count, length)
		}
	}
	w.Advance(now, 1, reads(10), true)
	want("within a step", 13, 13, Step+time.Second)
	w.Advance(now, windowSteps-1, reads(13), true)
	want("after a pause", 13, 13, 2*Step)
	w.Advance(now, 1, reads(13), true)
	want("after a window", 13, 3, Step)
	w.Advance(now, 1, reads(0), true)
	want("after a reopening", 2, 5, Step+time.Second)
	w.Advance(now, 1, reads(2), false)
	want("after a move", 2, 0, 0)
}
