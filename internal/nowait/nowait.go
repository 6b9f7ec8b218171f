// Package nowait reads and writes descriptors that do not block, with calls that the Go scheduler is
// not told of (RawSyscall). Each is over in the time that it takes to copy the bytes: for MaxBytes,
// 0.2 ms at most. An ordinary call wakes the scheduler's monitor, which costs as much as a small call
// itself. During a large one, the monitor also takes the processor away.
package nowait

// MaxBytes is what one call should move at most. Nothing else runs on its processor, and no garbage
// collection begins, before it returns.
const MaxBytes = 256 << 10
