package workingset

import "slices"

// headLines is the beginning by which a start is recognized, even if other work has followed it.
const headLines = 32 << 20 / LineBytes

// WithStart returns starts with one more that was observed, and whether that has added data worth storing.
//
// Not every observed start is a boot: it may be an installer, or a job that has followed a probe of the
// partition table. So a start replaces only one that it resembles, and then ranks first. An unknown one
// ranks last, and displaces only the last.
func WithStart(starts [][]uint32, lines []uint32) (_ [][]uint32, added bool) {
	read, early := SetOf(lines), SetOf(lines[:min(len(lines), 2*headLines)])
	covers := func(s []uint32) bool { return read.count(s) >= len(lines)-len(lines)/16 }
	added = !slices.ContainsFunc(starts, covers)
	for i, s := range starts {
		if head := s[:min(len(s), headLines)]; 2*early.count(head) >= len(head) || 2*read.count(s) >= max(len(s), len(lines)) {
			return slices.Concat([][]uint32{lines}, starts[:i], starts[i+1:]), added
		}
	}
	if !added {
		return starts, false
	}
	return slices.Concat(starts[:min(len(starts), maxStarts-1)], [][]uint32{lines}), true
}
