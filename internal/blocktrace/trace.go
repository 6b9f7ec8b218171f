// Package blocktrace has the recorded reads of real guests, and replays them. Only tests use it.
//
// A trace is text. Each line has three numbers: a read's distance from the end of the previous one
// and its length, both in 512-byte sectors, and how many other reads were in flight when the host sent
// it. A line that begins with # is a comment. The first one says what was recorded.
package blocktrace

import (
	"bufio"
	"compress/gzip"
	"embed"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

const (
	sectorBytes    = 512
	maxSector      = 64 << 40 / sectorBytes
	maxReadSectors = 32 << 20 / sectorBytes
)

//go:embed traces/*.gz
var recorded embed.FS

// Read is one command of a host.
type Read struct {
	Offset, Length int64 // bytes
	InFlight       int   // other reads
}

// Trace is a host's reads, in the order in which it sent them.
type Trace []Read

// Recorded returns the trace in the file traces/NAME.gz.
func Recorded(name string) (Trace, error) {
	f, err := recorded.Open("traces/" + name + ".gz")
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := gzip.NewReader(f)
	if err != nil {
		return nil, err
	}
	return Parse(text)
}

// Parse reads a trace.
func Parse(r io.Reader) (t Trace, _ error) {
	lines := bufio.NewScanner(r)
	var end int64
	for number := 1; lines.Scan(); number++ {
		if strings.HasPrefix(lines.Text(), "#") {
			continue
		}
		var gap, sectors int64
		var others int
		if _, err := fmt.Sscanln(lines.Text(), &gap, &sectors, &others); err != nil {
			return nil, fmt.Errorf("line %d: %w", number, err)
		}
		if gap < -end || gap > maxSector-end || sectors <= 0 || sectors > maxReadSectors || others < 0 {
			return nil, fmt.Errorf("line %d: a number is out of range", number)
		}
		t = append(t, Read{(end + gap) * sectorBytes, sectors * sectorBytes, others})
		end += gap + sectors
	}
	return t, lines.Err()
}

// String returns the text that Parse reads.
func (t Trace) String() string {
	var text strings.Builder
	var end int64
	for _, r := range t {
		fmt.Fprintln(&text, (r.Offset-end)/sectorBytes, r.Length/sectorBytes, r.InFlight)
		end = r.Offset + r.Length
	}
	return text.String()
}

// Sequential returns serial reads of size bytes each that cover [from, to).
func Sequential(from, to, size int64) (t Trace) {
	for off := from; off < to; off += size {
		t = append(t, Read{Offset: off, Length: min(size, to-off)})
	}
	return t
}

// Bytes returns the sum of the reads' lengths.
func (t Trace) Bytes() (n int64) {
	for _, r := range t {
		n += r.Length
	}
	return n
}

// Regions returns the offsets of the aligned regions of a size that the trace reads from, in ascending order.
func (t Trace) Regions(size int64) []int64 {
	used := map[int64]bool{}
	for _, r := range t {
		for off := r.Offset / size * size; off < r.Offset+r.Length; off += size {
			used[off] = true
		}
	}
	return slices.Sorted(maps.Keys(used))
}
