package tier

import (
	"testing"
	"time"
)

func TestReadAheadFollowsLatency(t *testing.T) {
	f := (&Node{opt: Options{MemoryBytes: 128 << 20}}).NewFetcher()
	for _, c := range []struct {
		latency time.Duration
		window  int64
	}{{time.Millisecond, 8 << 20}, {5 * time.Millisecond, 20 << 20}, {80 * time.Millisecond, 192 << 20}, {5 * time.Second, 4 << 20}} {
		for range 100 {
			f.adaptLocked(&fetch{n: maxFetchFrames, pri: ahead}, c.latency, nil)
		}
		if got := f.window.Load(); got != c.window {
			t.Errorf("at %s the window is %d MiB, want %d", c.latency, got>>20, c.window>>20)
		}
	}
}

func TestRetriesCountAgainstTheLimit(t *testing.T) {
	f := (&Node{opt: Options{BucketRequests: 32, MemoryBytes: 128 << 20}}).NewFetcher()
	f.gets[0], f.buffers[0] = 24, 24*wireBytes(1)
	for _, retries := range []int{8, -1} {
		if f.countRetry(retries); f.hasRoomLocked(&fetch{n: 1}) != (retries < 0) {
			t.Errorf("wrong answer with 24 fetches and %d retries", f.retries)
		}
	}
}
