package main

import (
	"context"
	"errors"
	"math"
	"sync"
	"time"

	"github.com/isergate/isergate/iser/initiator/bench"
)

// This file divides a running workload into windows of time, and decides when it is steady.

const (
	// steadyTolerance is the most by which the rates of a sample's halves differ, as a share of the higher.
	steadyTolerance = 0.1
	// maxWindows ends a workload that does not become steady. A window lasts half of -time.
	maxWindows = 24
)

// window is what a client did during a period.
type window struct {
	operations uint64
	elapsed    time.Duration
	latencies  bench.Histogram
	ticks      cpuTicks
}

func (w window) rate() float64 { return float64(w.operations) / w.elapsed.Seconds() }

func merge(windows []window) (sum window) {
	for _, w := range windows {
		sum.operations += w.operations
		sum.elapsed += w.elapsed
		sum.latencies.Merge(&w.latencies)
		sum.ticks = cpuTicks{sum.ticks.all + w.ticks.all, sum.ticks.stolen + w.ticks.stolen}
	}
	return sum
}

// steadyRule says how long a workload runs.
type steadyRule struct {
	minOperations uint64
	maxWindows    int
}

// judge returns the last two thirds of the windows, which make the sample; the first third warms up.
// The workload is steady if it has done enough, and the rates of those two thirds agree.
func (r steadyRule) judge(windows []window) (measured window, steady bool) {
	n, third := len(windows), len(windows)/3
	if third == 0 {
		return merge(windows), false
	}
	earlier, later := merge(windows[n-2*third:n-third]).rate(), merge(windows[n-third:]).rate()
	agree := math.Abs(earlier-later) <= steadyTolerance*max(earlier, later)
	return merge(windows[n-2*third:]), agree && merge(windows).operations >= r.minOperations
}

// done reports whether the workload may end.
func (r steadyRule) done(windows []window) bool {
	_, steady := r.judge(windows)
	return steady || len(windows) >= r.maxWindows
}

// errRecorded is the cause with which a recorder ends its job.
var errRecorded = errors.New("the job has run long enough")

// recorder collects the windows of a job. The client keeps running between them, because the servers
// would use a pause to catch up.
type recorder struct {
	interval time.Duration
	done     func([]window) bool
	stop     context.CancelCauseFunc

	mu       sync.Mutex
	windows  []window
	current  window
	began    time.Time // of the current window
	ticks    cpuTicks  // at that time
	finished bool
}

// add records one operation, and ends the window if that is due.
func (r *recorder) add(latency time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.current.operations++
	r.current.latencies.Record(latency)
	if time.Since(r.began) >= r.interval {
		r.endWindow()
	}
}

// addWindow records a whole window, given as the number of operations with each latency.
func (r *recorder) addWindow(latencies map[time.Duration]uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	recordAll(&r.current.latencies, latencies)
	r.current.operations = r.current.latencies.Count()
	r.endWindow()
}

func recordAll(h *bench.Histogram, latencies map[time.Duration]uint64) {
	for latency, count := range latencies {
		for range count {
			h.Record(latency)
		}
	}
}

// endWindow needs mu. A period without operations becomes part of the next window.
func (r *recorder) endWindow() {
	if r.finished || r.current.operations == 0 {
		return
	}
	now, ticks := time.Now(), readTicks()
	r.current.elapsed, r.current.ticks = now.Sub(r.began), ticks.since(r.ticks)
	r.windows = append(r.windows, r.current)
	r.current, r.began, r.ticks = window{}, now, ticks
	r.finished = r.done(r.windows)
	if r.finished {
		r.stop(errRecorded)
	}
}

// record runs the job until done is true of its windows. It also returns the client's CPU time.
func (j job) record(ctx context.Context, interval time.Duration, done func([]window) bool) ([]window, time.Duration, error) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	r := &recorder{interval: interval, done: done, stop: stop, began: time.Now(), ticks: readTicks()}
	j.recorder, j.duration = r, maxWindows*interval+waitPatience
	result, err := j.run(ctx)
	if err != nil {
		return nil, 0, err
	}
	if !r.finished {
		return nil, 0, errors.New("the target stopped answering")
	}
	return r.windows, result.CPU, nil
}

// recorded reports whether a job's recorder has ended it.
func recorded(ctx context.Context) bool { return errors.Is(context.Cause(ctx), errRecorded) }
