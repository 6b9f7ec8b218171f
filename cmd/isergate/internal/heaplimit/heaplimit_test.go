package heaplimit

import (
	"runtime"
	"runtime/debug"
	"testing"
	"time"
)

var sink []byte

// collectUntil collects garbage until the limit is as wanted.
func collectUntil(t *testing.T, wanted func(limit int64) bool) {
	t.Helper()
	for range 1000 {
		if runtime.GC(); wanted(debug.SetMemoryLimit(-1)) {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	t.Errorf("the limit stays at %d MiB", debug.SetMemoryLimit(-1)>>20)
}

func TestLimitFollowsLiveDataThatExceedsIt(t *testing.T) {
	const limit, live, garbage, piece = 32 << 20, 64 << 20, 128 << 20, 64 << 10
	Set(limit)
	held := make([]byte, live)
	collectUntil(t, func(now int64) bool { return now >= live*5/4 && now < 2*live })

	before := read("/gc/cycles/total:gc-cycles")
	for range garbage / piece {
		sink = make([]byte, piece)
	}
	if cycles := read("/gc/cycles/total:gc-cycles") - before; cycles > 32 {
		t.Errorf("%d MiB of garbage took %d collections", garbage>>20, cycles)
	}
	runtime.KeepAlive(held)
	collectUntil(t, func(now int64) bool { return now == limit })

	Set(4 * limit)
	collectUntil(t, func(now int64) bool { return now == 4*limit })
}
