package volumelog

import (
	"cmp"
	"runtime"

	"github.com/klauspost/compress/zstd"

	"github.com/isergate/isergate/objectstore/internal/format"
)

// minGain is the reciprocal of the share of a frame, or of an object, that compression must save.
const minGain = 32

// The codecs hold channels, so they are set up at start, outside of any testing/synctest bubble.
var (
	compressor = func() *zstd.Encoder {
		e := format.Infallible(zstd.NewWriter(nil,
			zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithAllLitEntropyCompression(true),
			zstd.WithWindowSize(FramePayload), zstd.WithEncoderCRC(false), zstd.WithLowerEncoderMem(true),
			zstd.WithEncoderConcurrency(runtime.GOMAXPROCS(0))))
		e.EncodeAll([]byte{0}, nil)
		return e
	}()
	decompressor = format.Infallible(zstd.NewReader(nil,
		zstd.WithDecoderConcurrency(0), zstd.WithDecodeAllCapLimit(true), zstd.WithDecoderMaxMemory(2*FramePayload)))
)

// randomSkew is the skew up to which data counts as encrypted or compressed.
const randomSkew = 1.1

// skewOf returns how much more often two bytes in a sample of a frame are equal than in random data.
// It reads at most 1 KiB.
func skewOf(frame []byte) float64 {
	const runs, runBytes = 32, 32
	// The frame has usually left the processor's cache. Copying the sample first overlaps the misses.
	var sample [runs * runBytes]byte
	n := 0
	for at := 0; at+runBytes <= len(frame); at += max(len(frame)/runs, runBytes) {
		n += copy(sample[n:], frame[at:at+runBytes])
	}
	var seen [256]uint16
	equalPairs := 0
	for _, c := range sample[:n] {
		equalPairs += int(seen[c])
		seen[c]++
	}
	return float64(equalPairs) / float64(max(n*(n-1)/2/len(seen), 1))
}

// maxSkippedFrames is the most frames in a row that a compressionProbe skips.
const maxSkippedFrames = 31

// compressionProbe decides which frames of one object are worth an attempt to compress them. Some data
// has a skewed sample and still does not shrink. After repeated failures the probe skips 1, 3, 7 and more
// such frames between attempts. A frame with a different skew is tried at once. The probe knows nothing
// of other objects, because a retry must build the same bytes.
type compressionProbe struct {
	low, high float64 // skews of the frames that failed in a row; 0 after a success
	pause     int     // frames to skip after the next failure
	left      int     // frames to skip now
}

// appendCompressed appends the compressed frame to dst, or nothing if it is skipped or saves too little.
func (p *compressionProbe) appendCompressed(dst, frame []byte) []byte {
	skew := skewOf(frame)
	if skew <= randomSkew {
		return dst
	}
	if similar := skew > p.low/1.5 && skew < p.high*1.5; similar && p.left > 0 {
		p.left--
		return dst
	}
	out := appendCompressed(dst, frame)
	if len(out) > len(dst) {
		*p = compressionProbe{}
	} else {
		p.low, p.high = min(cmp.Or(p.low, skew), skew), max(p.high, skew)
		p.left, p.pause = p.pause, min(2*p.pause+1, maxSkippedFrames)
	}
	return out
}

// appendCompressed appends the compressed frame to dst, or nothing if that would save too little.
func appendCompressed(dst, frame []byte) []byte {
	out := compressor.EncodeAll(frame, dst)
	if len(out)-len(dst) > len(frame)-len(frame)/minGain {
		return out[:len(dst)]
	}
	return out
}
