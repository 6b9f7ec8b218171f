// Package workingset finds out which data of a volume its hosts will probably read again, and encodes
// that list. It does no I/O and has no clock. Package tier stores and loads the lists.
//
// An encoded list is a version byte, 1, followed by sections: the hot lines, the recent lines, and up to
// four starts. A section is its length in bytes as a uvarint, and then runs of adjacent lines. A run is its
// distance from the end of the previous run as a varint, and its length as a uvarint.
package workingset

import "encoding/binary"

// LineBytes is the size of a line, the unit of a list.
const LineBytes = 64 << 10

const (
	version = 1

	maxStarts      = 4
	maxStartLines  = 512 << 20 / LineBytes
	maxRecentLines = 256 << 20 / LineBytes
)

// List is a volume's working set, in order of rank. A line may be in several sections. Its slices are
// never modified.
type List struct {
	Starts [][]uint32 // what hosts read after they open the disk, in that order
	Hot    Runs       // lines that were read repeatedly
	Recent []uint32   // the latest other reads, without scans
}

// Once returns the lines of the starts and the recent reads.
func (l List) Once() Set { return SetOf(append([][]uint32{l.Recent}, l.Starts...)...) }

// OnceLines returns the number of lines in the starts and the recent reads.
func (l List) OnceLines() int {
	n := len(l.Recent)
	for _, s := range l.Starts {
		n += len(s)
	}
	return n
}

// Bytes returns the space that the list's lines take in a cache. It visits each of them.
func (l List) Bytes() int64 {
	once := l.Once()
	n := len(once) + l.Hot.Len()
	for hot := l.Hot; hot.Len() > 0 && len(once) > 0; {
		var lines []uint32
		lines, hot = hot.Cut(maxStartLines)
		n -= once.count(lines)
	}
	return int64(n) * LineBytes
}

// Encode returns the stored form, which has under 1.25 MiB.
func (l List) Encode() []byte {
	sections := []Runs{l.Hot, RunsOf(l.Recent)}
	for _, s := range l.Starts {
		sections = append(sections, RunsOf(s))
	}
	b := []byte{version}
	for _, s := range sections {
		b = append(binary.AppendUvarint(b, uint64(len(s.encoded))), s.encoded...)
	}
	return b
}

// Decode returns the list that b encodes. The list refers to b.
func Decode(b []byte) (l List, err error) {
	if len(b) == 0 || b[0] != version {
		return List{}, errCorrupt
	}
	b = b[1:]
	section := func(limit int) (r Runs) {
		size, i := binary.Uvarint(b)
		if err != nil || i <= 0 || size > uint64(min(len(b)-i, maxRunsBytes)) {
			err = errCorrupt
			return r
		}
		r, err = parseRuns(b[i:][:size], limit)
		b = b[i:][size:]
		return r
	}
	l.Hot = section(maxRunsLines)
	l.Recent, _ = section(maxRecentLines).Cut(maxRecentLines)
	for len(b) > 0 && len(l.Starts) < maxStarts {
		start, _ := section(maxStartLines).Cut(maxStartLines)
		l.Starts = append(l.Starts, start)
	}
	if err != nil || len(b) > 0 {
		return List{}, errCorrupt
	}
	return l, nil
}

// Set is a set of lines.
type Set map[uint32]bool

// SetOf returns the union of lists of lines.
func SetOf(lists ...[]uint32) Set {
	s := Set{}
	for _, lines := range lists {
		for _, line := range lines {
			s[line] = true
		}
	}
	return s
}

// count returns how many of the lines are in the set.
func (s Set) count(lines []uint32) (n int) {
	for _, line := range lines {
		if s[line] {
			n++
		}
	}
	return n
}

// appendOthers appends those of the lines that are not in the set.
func (s Set) appendOthers(to, lines []uint32) []uint32 {
	for _, line := range lines {
		if !s[line] {
			to = append(to, line)
		}
	}
	return to
}
