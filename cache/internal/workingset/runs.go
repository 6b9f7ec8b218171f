package workingset

import (
	"encoding/binary"
	"errors"
	"slices"
)

const (
	maxLine = 64 << 40 / LineBytes // of the largest volume

	// Limits of one Runs.
	maxRunsLines = 1 << 24 // 1 TiB
	maxRunsBytes = 1 << 20
)

var errCorrupt = errors.New("the working set is corrupt")

// Runs is an immutable sequence of lines, which takes about two bytes for each run of adjacent ones.
type Runs struct {
	encoded []byte // for each run: the distance from the end of the previous one, and the length
	count   int

	next, left int64 // the rest of the run in which Cut has ended
}

// RunsOf encodes as many lines as the limits allow.
func RunsOf(lines []uint32) (r Runs) {
	lines = lines[:min(len(lines), maxRunsLines)]
	for end := int64(0); len(lines) > 0 && len(r.encoded)+2*binary.MaxVarintLen32 <= maxRunsBytes; {
		n := 1
		for n < len(lines) && lines[n] == lines[n-1]+1 {
			n++
		}
		r.encoded = binary.AppendUvarint(binary.AppendVarint(r.encoded, int64(lines[0])-end), uint64(n))
		r.count, end, lines = r.count+n, int64(lines[0])+int64(n), lines[n:]
	}
	return r
}

// parseRuns checks an encoding of at most limit lines.
func parseRuns(encoded []byte, limit int) (Runs, error) {
	all := Runs{encoded: encoded}
	for r := all; len(r.encoded) > 0; r.next += r.left {
		if !r.nextRun() || r.left > int64(limit-all.count) {
			return Runs{}, errCorrupt
		}
		all.count += int(r.left)
	}
	return all, nil
}

// nextRun decodes a run, and reports whether it is valid.
func (r *Runs) nextRun() bool {
	gap, i := binary.Varint(r.encoded)
	if i <= 0 || gap < -r.next || gap > maxLine-r.next {
		return false
	}
	length, k := binary.Uvarint(r.encoded[i:])
	if k <= 0 || length == 0 || length > uint64(maxLine-r.next-gap) {
		return false
	}
	r.encoded, r.next, r.left = r.encoded[i+k:], r.next+gap, int64(length)
	return true
}

// Len returns the number of lines.
func (r Runs) Len() int { return r.count }

// Among returns those of the sorted lines that r has.
func (r Runs) Among(sorted []uint32) (found []uint32) {
	for r.left > 0 || r.nextRun() {
		i, _ := slices.BinarySearch(sorted, uint32(r.next))
		r.next, r.left = r.next+r.left, 0
		for ; i < len(sorted) && int64(sorted[i]) < r.next; i++ {
			found = append(found, sorted[i])
		}
	}
	return found
}

// Cut returns the first n lines, or all if there are fewer, and the rest.
func (r Runs) Cut(n int) (lines []uint32, rest Runs) {
	for len(lines) < n {
		if r.left == 0 && !r.nextRun() {
			return lines, Runs{}
		}
		lines = append(lines, uint32(r.next))
		r.next, r.left, r.count = r.next+1, r.left-1, r.count-1
	}
	return lines, r
}
