package volumelog

import (
	"runtime"

	"github.com/klauspost/compress/zstd"
)

// minGain is the reciprocal of the share of a frame, or of an object, that compression must save.
const minGain = 32

// The codecs hold channels, so they are set up at start, outside of any testing/synctest bubble.
var (
	compressor = func() *zstd.Encoder {
		e := infallible(zstd.NewWriter(nil,
			zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithAllLitEntropyCompression(true),
			zstd.WithWindowSize(FramePayload), zstd.WithEncoderCRC(false), zstd.WithLowerEncoderMem(true),
			zstd.WithEncoderConcurrency(runtime.GOMAXPROCS(0))))
		e.EncodeAll([]byte{0}, nil)
		return e
	}()
	decompressor = infallible(zstd.NewReader(nil,
		zstd.WithDecoderConcurrency(0), zstd.WithDecodeAllCapLimit(true), zstd.WithDecoderMaxMemory(2*FramePayload)))
)

// looksRandom reports whether a sample of a frame has the byte distribution of encrypted or
// compressed data. It reads at most 1 KiB.
func looksRandom(frame []byte) bool {
	const runs, runBytes = 32, 32
	var seen [256]uint16
	n, equalPairs := 0, 0
	for at := 0; at+runBytes <= len(frame); at += max(len(frame)/runs, runBytes) {
		for _, c := range frame[at : at+runBytes] {
			equalPairs += int(seen[c])
			seen[c]++
		}
		n += runBytes
	}
	expected := n * (n - 1) / 2 / len(seen)
	return equalPairs <= expected+expected/10
}

// appendCompressed appends the compressed frame to dst, or nothing if that would save too little.
func appendCompressed(dst, frame []byte) []byte {
	if looksRandom(frame) {
		return dst
	}
	out := compressor.EncodeAll(frame, dst)
	if len(out)-len(dst) > len(frame)-len(frame)/minGain {
		return out[:len(dst)]
	}
	return out
}
