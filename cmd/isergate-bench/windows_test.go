package main

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// secondsAt returns a window of one second for each rate.
func secondsAt(rates ...uint64) (windows []window) {
	for _, n := range rates {
		windows = append(windows, window{operations: n, elapsed: time.Second})
	}
	return windows
}

func TestWorkloadRunsUntilSteady(t *testing.T) {
	for _, c := range []struct {
		name          string
		rates         []uint64
		minOperations uint64
		windows       int
		rate          float64
		steady        bool
	}{
		{"level", []uint64{100, 100, 100, 100}, 0, 3, 100, true},
		{"the warm-up does not count", []uint64{900, 100, 104, 100}, 0, 3, 102, true},
		{"falls, and then is level", []uint64{900, 700, 500, 200, 190, 190}, 0, 5, 195, true},
		{"rises, and then is level", []uint64{10, 100, 112, 112, 112}, 0, 4, 112, true},
		{"level before the journal wraps", []uint64{100, 100, 100, 50, 50, 50, 50, 50, 50}, 500, 7, 50, true},
		{"bursts cancel out", []uint64{100, 50, 100, 50, 100, 50, 100}, 0, 6, 75, true},
		{"never level", []uint64{512, 256, 128, 64, 32, 16, 8, 4, 2, 1}, 0, 9, 21, false},
		{"too slow to do enough", slices.Repeat([]uint64{1}, 10), 500, 9, 1, false},
	} {
		rule, all := steadyRule{c.minOperations, 9}, secondsAt(c.rates...)
		n := 1
		for n < len(all) && !rule.done(all[:n]) {
			n++
		}
		measured, steady := rule.judge(all[:n])
		if n != c.windows || measured.rate() != c.rate || steady != c.steady {
			t.Errorf("%s: %d windows at %v, steady %v; want %d at %v, %v", c.name, n, measured.rate(), steady, c.windows, c.rate, c.steady)
		}
	}
}

func TestRecorderCountsAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancelCause(t.Context())
		r := &recorder{interval: time.Second, done: func(w []window) bool { return len(w) == 2 }, stop: stop, began: time.Now()}
		for _, took := range []time.Duration{500 * time.Millisecond, 500 * time.Millisecond, 7 * time.Second, time.Second} {
			time.Sleep(took)
			r.add(took)
		}
		sum := merge(r.windows)
		if !recorded(ctx) || sum.operations != 3 || sum.elapsed != 8*time.Second || sum.latencies.Quantile(1) != 7*time.Second {
			t.Errorf("%d operations in %v; the job's end: %v", sum.operations, sum.elapsed, context.Cause(ctx))
		}
	})
}

func TestCostsIncludeTheWarmUp(t *testing.T) {
	measured := window{operations: 100, elapsed: 2 * time.Second, ticks: cpuTicks{400, 20}}
	m := tally{measured: measured, operations: 150, costs: costs{cpuMicros: 300, diskWritten: 450e3, diskRead: 150e3}}.sample(1000)
	if m.PerSecond != 50 || m.CPUPerOp != 2 || diskMoved(m) != 4 || m.Stolen != 0.05 {
		t.Errorf("%+v", m)
	}
}
