package volumelog

import "math"

// A sample has up to 1 KiB of a frame, in short runs.
const (
	sampleRuns     = 32
	sampleRunBytes = 32
	sampleBytes    = sampleRuns * sampleRunBytes
)

// estimate is what samples say about a frame.
type estimate struct {
	// A skew is how much more often two bytes of a sample are equal than in random data.
	startSkew, spreadSkew float64

	entropyGain float64 // the share of the frame that entropy coding alone would save
}

// estimateOf takes two samples. One has the starts of sectors, where repeated blocks and headers
// show. The other covers all offsets within a sector alike, so it stands for the whole frame.
func estimateOf(frame []byte) estimate {
	var starts, spread histogram
	starts.sample(frame, 0)
	spread.sample(frame, 3*sampleRunBytes)
	return estimate{startSkew: starts.skew(), spreadSkew: spread.skew(), entropyGain: spread.entropyGain()}
}

// histogram counts the bytes of a sample.
type histogram struct {
	counts [256]uint16
	n      int
}

// sample takes a run from each of equal parts of the frame, each shift bytes further into its part.
func (h *histogram) sample(frame []byte, shift int) {
	// The frame has usually left the processor's cache. Copying the sample first overlaps the misses.
	var sample [sampleBytes]byte
	part := max(len(frame)/sampleRuns, sampleRunBytes)
	for i := range min(sampleRuns, len(frame)/part) {
		run := frame[i*part+i*shift%part:]
		h.n += copy(sample[h.n:], run[:min(len(run), sampleRunBytes)])
	}
	for _, c := range sample[:h.n] {
		h.counts[c]++
	}
}

func (h *histogram) skew() float64 {
	equalPairs := 0
	for _, c := range &h.counts {
		equalPairs += int(c) * (int(c) - 1) / 2
	}
	return float64(equalPairs) / float64(max(h.n*(h.n-1)/2/len(h.counts), 1))
}

// nLogN has n·log2(n) for each possible count.
var nLogN = func() (table [sampleBytes + 1]float64) {
	for n := 1; n < len(table); n++ {
		table[n] = float64(n) * math.Log2(float64(n))
	}
	return table
}()

func (h *histogram) entropyGain() float64 {
	// A sample looks less random than its source, by about this many bits (Miller and Madow).
	const bias = 255 / (2 * math.Ln2)
	bits := nLogN[h.n] + bias
	for _, c := range &h.counts {
		bits -= nLogN[c]
	}
	return max(0, 1-bits/float64(8*max(h.n, 1)))
}
