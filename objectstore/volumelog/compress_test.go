package volumelog

import (
	"bytes"
	"testing"
)

func TestCompressionBacksOffAndRecovers(t *testing.T) {
	rng := newRand(t, 1)
	// Random blocks with a short header, which the sample overrates.
	stamped := func() []byte {
		frame := randomBytes(rng, FramePayload)
		for at := 0; at < len(frame); at += 4096 {
			clear(frame[at:][:16])
		}
		return frame
	}
	repeated := func() []byte { return bytes.Repeat(stamped()[:FramePayload/2], 2) } // has the same skew
	text := func() []byte { return bytes.Repeat([]byte("volume online...."), FramePayload)[:FramePayload] }

	p := compressionProbe{encoder: compressor}
	run := func(frames int, next func() []byte) (skipped, shrunk int) {
		for range frames {
			before, frame := p.left, next()
			if out := p.appendCompressed(nil, frame, estimateOf(frame).startSkew); len(out) > 0 {
				shrunk++
			} else if p.left == before-1 {
				skipped++
			}
		}
		return skipped, shrunk
	}
	if skipped, shrunk := run(128, stamped); skipped < 118 || shrunk != 0 {
		t.Errorf("of 128 frames that do not shrink, %d were skipped and %d shrank", skipped, shrunk)
	}
	if _, shrunk := run(8, text); shrunk != 8 {
		t.Errorf("%d of 8 frames of other data shrank", shrunk)
	}
	for range 8 {
		run(1, stamped)
		if _, shrunk := run(1, repeated); shrunk != 1 {
			t.Error("a single failure made the probe skip a frame")
		}
	}
	run(128, stamped)
	if _, shrunk := run(64, repeated); shrunk < 64-maxSkippedFrames {
		t.Errorf("%d of 64 frames with the same skew shrank", shrunk)
	}
}
