// Package heaplimit sets the Go runtime's soft memory limit, but leaves room for garbage.
//
// If the live data reaches a fixed limit, the runtime collects without pause. That frees nothing, and
// can double the CPU time of the bulk writes whose buffers have filled the heap.
package heaplimit

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

// Garbage may always take one part in garbageShare of the live data.
const garbageShare = 4

var (
	mu     sync.Mutex
	wanted int64 // 0 before the first Set
)

// Set limits the runtime's memory to so many bytes, or to what the live data needs if that is more.
func Set(bytes int64) {
	mu.Lock()
	defer mu.Unlock()
	if wanted == 0 {
		awaitCollection()
	}
	wanted = bytes
	debug.SetMemoryLimit(max(wanted, needed()))
}

// awaitCollection has the limit adjusted after the next garbage collection, and after each further one.
func awaitCollection() {
	type garbage struct{ _ *int } // without a pointer, it could share its memory with live objects
	runtime.AddCleanup(new(garbage), func(struct{}) {
		mu.Lock()
		defer mu.Unlock()
		debug.SetMemoryLimit(max(wanted, needed()))
		awaitCollection()
	}, struct{}{})
}

// needed returns the lowest limit that leaves garbage its share.
func needed() int64 {
	live := read("/gc/heap/live:bytes")
	heap := read("/memory/classes/heap/objects:bytes", "/memory/classes/heap/free:bytes", "/memory/classes/heap/released:bytes")
	overhead := max(read("/memory/classes/total:bytes")-heap, 0)
	return overhead + live + live/garbageShare
}

// read returns the sum of some of the runtime's metrics.
func read(names ...string) (sum int64) {
	samples := make([]metrics.Sample, len(names))
	for i, name := range names {
		samples[i].Name = name
	}
	metrics.Read(samples)
	for _, s := range samples {
		sum += int64(s.Value.Uint64())
	}
	return sum
}
