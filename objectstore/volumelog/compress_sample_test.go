package volumelog

import (
	"bytes"
	"encoding/base64"
	"math/rand/v2"
	"testing"

	"github.com/google/uuid"
)

// fioBytes resembles the data of fio's refill_buffers. Each MiB consists of multiples of one random
// number, so the low bytes of its words are skewed, and recur at the starts of sectors.
func fioBytes(r *rand.Rand, n int) (data []byte) {
	for len(data) < n {
		x := r.Uint64()
		for range 1 << 20 / 8 {
			data = le.AppendUint64(data, x)
			x *= 0x61c8864680b583eb
		}
	}
	return data[:n]
}

// countedEncoder counts attempts to compress.
type countedEncoder struct {
	frameEncoder
	attempts int
}

func (e *countedEncoder) EncodeAll(src, dst []byte) []byte {
	e.attempts++
	return e.frameEncoder.EncodeAll(src, dst)
}

func countAttempts(t *testing.T, e *frameEncoder) *countedEncoder {
	counted := &countedEncoder{frameEncoder: *e}
	*e = counted
	t.Cleanup(func() { *e = counted.frameEncoder })
	return counted
}

func TestIncompressibleDataCostsFewAttempts(t *testing.T) {
	const objects, size = 4, 8 << 20
	full, cheap := countAttempts(t, &compressor), countAttempts(t, &matchCompressor)
	rng, o, b := newRand(t, 1), attach3(t, newMemBucket(), uuid.New(), true, false), new(Builder)
	o.buildNext(b, randomBytes(rng, 1<<20))
	if full.attempts+cheap.attempts != 0 {
		t.Errorf("random data: %d full and %d cheap attempts", full.attempts, cheap.attempts)
	}
	for range objects {
		o.buildNext(b, fioBytes(rng, size))
	}
	if frames := objects * size / FramePayload; full.attempts != 0 || cheap.attempts > frames/8 {
		t.Errorf("%d frames like fio's: %d full and %d cheap attempts", frames, full.attempts, cheap.attempts)
	}
}

// The samples must not hide what an attempt on every frame would save.
func TestCompressibleDataShrinksFully(t *testing.T) {
	const size = 4 * FramePayload
	rng := newRand(t, 1)
	withZeros := func(period, from, to int) []byte {
		data := randomBytes(rng, size)
		for at := 0; at < size; at += period {
			clear(data[at+from : at+to])
		}
		return data
	}
	for name, data := range map[string][]byte{
		"zeros at the ends of sectors":   withZeros(512, 256, 512),
		"zeros at the starts of sectors": withZeros(512, 0, 32),
		"zeros at the ends of blocks":    withZeros(4096, 3584, 4096),
		"free space within pages":        withZeros(8192, 300, 1300),
		"a repeated block":               bytes.Repeat(randomBytes(rng, 4096), size/4096),
		"repeated halves of frames":      bytes.Repeat(randomBytes(rng, FramePayload/2), 2*size/FramePayload),
		"text without repeats":           base64.StdEncoding.AppendEncode(nil, randomBytes(rng, size/4*3)),
		"text in one frame":              append(randomBytes(rng, size-FramePayload), textBytes(FramePayload)...),
		"one block":                      withZeros(512, 256, 512)[:4096],
		"one sector":                     textBytes(512),
	} {
		b := new(Builder)
		h, _ := attach3(t, newMemBucket(), uuid.New(), true, false).buildNext(b, data)
		if h.Features&FeatureCompressed == 0 {
			t.Errorf("%s: not compressed", name)
			continue
		}
		for i, stored := range h.FrameLengths {
			const overhead = 4 + FrameTrailer
			best := len(compressor.EncodeAll(b.Frame(i), nil))
			if int(stored) > best+overhead {
				t.Errorf("%s: frame %d takes %d bytes, want %d", name, i, stored, best+overhead)
			}
		}
	}
}
