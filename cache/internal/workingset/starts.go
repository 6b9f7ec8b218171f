package workingset

import "slices"

const (
	// headLines is the beginning by which a start is recognized, even if other work has followed it.
	headLines = 32 << 20 / LineBytes
	// keptStarts are never displaced. They are the latest that were repeated, or else the oldest.
	keptStarts = 2
)

// WithStart returns starts with one more that was observed, and whether that has added data worth storing.
//
// Not every observed start is a boot: it may be an installer, or a job that has followed a probe of the
// partition table. So a start replaces only one that it resembles, and then ranks first. An unknown one
// ranks last. If the list is full, it takes the place of the one that saves the fewest waits, apart from
// the first keptStarts.
func WithStart(starts [][]uint32, lines []uint32) (_ [][]uint32, added bool) {
	starts, added, _ = withStart(starts, lines)
	return starts, added
}

// withStart also returns the start that an unknown one has displaced.
func withStart(starts [][]uint32, lines []uint32) (_ [][]uint32, added bool, displaced []uint32) {
	read, early := SetOf(lines), SetOf(lines[:min(len(lines), 2*headLines)])
	covers := func(s []uint32) bool { return read.count(s) >= len(lines)-len(lines)/16 }
	added = !slices.ContainsFunc(starts, covers)
	for i, s := range starts {
		if head := s[:min(len(s), headLines)]; 2*early.count(head) >= len(head) || 2*read.count(s) >= max(len(s), len(lines)) {
			return slices.Concat([][]uint32{lines}, starts[:i], starts[i+1:]), added, nil
		}
	}
	if !added {
		return starts, false, nil
	}
	if len(starts) < maxStarts {
		return slices.Concat(starts, [][]uint32{lines}), true, nil
	}
	least := len(starts) - 1
	for i := least - 1; i >= keptStarts; i-- {
		if jumps(starts[i]) < jumps(starts[least]) {
			least = i
		}
	}
	return slices.Concat(starts[:least], [][]uint32{lines}, starts[least+1:]), true, starts[least]
}

// jumps counts the lines that do not follow the one before them. Read-ahead would fetch the others.
func jumps(lines []uint32) (n int) {
	for i := 1; i < len(lines); i++ {
		if lines[i] != lines[i-1]+1 {
			n++
		}
	}
	return n
}
