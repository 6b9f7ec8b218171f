package pool

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestReadsPayForBufferedSegments(t *testing.T) {
	const perSegment = 1 << 20 / bufferedPerRead
	for _, c := range []struct {
		reads, want int
		pause       time.Duration
	}{{0, 0, 0}, {2 * perSegment, 2, time.Second}, {100 * perSegment, maxBufferedSegments, 0}, {2 * perSegment, 0, time.Minute}} {
		synctest.Test(t, func(t *testing.T) {
			ix := newIndex(options(nil, &fakeJournal{}))
			ix.Add(testVolume, write(0), 7)
			for range c.reads {
				hits(t, ix, 7, write(0))
			}
			time.Sleep(c.pause)
			got := 0
			for got < 100 && ix.Buffered() {
				got++
			}
			if got != c.want {
				t.Errorf("%+v: %d segments were buffered", c, got)
			}
		})
	}
}
