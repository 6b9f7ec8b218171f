package lineage

import "math"

// Stride is the distance between the generations that restores take. A takeover that loses writes
// adds one, possibly unseen by the bucket, and must still stay below the next restore.
const Stride = 1 << 16

// RestoredSince reports whether a restore lies between an earlier generation and a later one.
func RestoredSince(earlier, later uint64) bool { return later/Stride > earlier/Stride }

// SameRestore reports whether two generations follow the same number of restores.
func SameRestore(a, b uint64) bool { return a/Stride == b/Stride }

// EverRestored reports whether a generation follows a restore.
func EverRestored(generation uint64) bool { return generation >= Stride }

// AfterRestore returns the generation that a restore takes. ok is false if none is left.
func AfterRestore(generation uint64) (next uint64, ok bool) {
	return (generation/Stride + 1) * Stride, generation < math.MaxUint64-2*Stride
}

// BeforeRestore returns a lower bound on the generation from which a restore took the given one.
func BeforeRestore(generation uint64) uint64 { return generation - Stride }

// RestoredSince reports whether the lineage has a restore after the given generation.
func (l Lineage) RestoredSince(generation uint64) bool {
	return RestoredSince(generation, l.Last().Generation)
}
