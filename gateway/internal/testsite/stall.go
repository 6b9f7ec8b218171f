package testsite

import (
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// livelockCPU is the CPU time after which one simulated second counts as endless. A busy machine
// does not add to it, and a usual second takes milliseconds.
const livelockCPU = 3 * time.Minute

// watchForStall ends the process if the simulated clock stops. That happens when goroutines keep
// running without a sleep, or when one waits for a sync.Mutex whose holder sleeps. One look is not
// enough: a holder that assists the garbage collector leaves its bubble meanwhile, and so seems to sleep.
func watchForStall(name string, clock *atomic.Int64) (stop func()) {
	ended := make(chan struct{})
	go func() {
		var earlier []string
		var stoppedAt time.Duration
		for last := int64(-1); ; {
			select {
			case <-ended:
				return
			case <-time.After(10 * time.Second):
			}
			if now := clock.Load(); now != last {
				last, earlier, stoppedAt = now, nil, processCPU()
				continue
			}
			if processCPU()-stoppedAt > livelockCPU {
				ReportLivelock(name, "goroutines keep running, and simulated time has stopped")
			}
			ids, stacks := mutexWaiters()
			if len(ids) > 0 && slices.Equal(ids, earlier) {
				panic(name + ": simulated time has stopped: the holder of this mutex sleeps or is deadlocked\n\n" + strings.Join(stacks, "\n\n"))
			}
			earlier = ids
		}
	}()
	return func() { close(ended) }
}

// ReportLivelock ends the process with all stacks, because the goroutines cannot be stopped.
func ReportLivelock(name, symptom string) {
	debug.SetTraceback("all")
	panic(name + ": livelock: " + symptom)
}

func processCPU() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // it fails only for invalid arguments
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// mutexWaiters returns the goroutines of a bubble that wait for a mutex, or nothing if another one can run.
func mutexWaiters() (ids, stacks []string) {
	dump := make([]byte, 64<<20)
	for g := range strings.SplitSeq(string(dump[:runtime.Stack(dump, true)]), "\n\n") {
		header, _, _ := strings.Cut(g, "\n")
		id, state, _ := strings.Cut(header, "[")
		if !strings.Contains(state, "bubble") || strings.Contains(state, "durable") {
			continue
		} else if !strings.Contains(state, "Mutex") {
			return nil, nil
		}
		ids, stacks = append(ids, id), append(stacks, g)
	}
	return ids, stacks
}
