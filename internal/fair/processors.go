package fair

import (
	"context"
	"os"
	"runtime"
	"sync/atomic"
	"time"
)

const (
	spareProcessors = 4
	spareCheck      = 500 * time.Millisecond
	// busyYields between two checks mean that background work uses at least 5 % of a core.
	busyYields = int64(spareCheck / quantum / 20)
	// idleChecks in a row without that take the spare processors away.
	idleChecks = 2
)

var yields atomic.Int64 // since the last check

// SpareProcessors raises GOMAXPROCS while background work is busy, until ctx ends. On a loaded machine
// the kernel preempts the threads of that work, and commands would wait for the processors that they
// hold. Otherwise spare processors only slow cached reads. It does nothing if the environment sets
// GOMAXPROCS or a CPU quota applies, which more threads would use up early.
func SpareProcessors(ctx context.Context) {
	cores := runtime.GOMAXPROCS(0)
	if os.Getenv("GOMAXPROCS") != "" || cores != runtime.NumCPU() {
		return
	}
	whileBusy(ctx, func() { runtime.GOMAXPROCS(cores + spareProcessors) }, runtime.SetDefaultGOMAXPROCS)
}

// whileBusy calls begin when background work becomes busy, and end when that or ctx ends.
func whileBusy(ctx context.Context, begin, end func()) {
	tick := time.NewTicker(spareCheck)
	defer tick.Stop()
	left := 0 // idle checks until end is due
	for {
		select {
		case <-ctx.Done():
			if left > 0 {
				end()
			}
			return
		case <-tick.C:
		}
		if yields.Swap(0) >= busyYields {
			if left == 0 {
				begin()
			}
			left = idleChecks
		} else if left > 0 {
			if left--; left == 0 {
				end()
			}
		}
	}
}
