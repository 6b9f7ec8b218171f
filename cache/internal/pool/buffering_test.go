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

func TestDenseReadsLoadASegmentOnce(t *testing.T) {
	const paid = 1 << 20 / bufferedPerRead
	for _, c := range []struct {
		reads int
		head  uint64
		want  uint32 // bytes
	}{{paid, 2, 0}, {paid + 1, 2, loadStep}, {10 * paid, 2, 1 << 20}, {10 * paid, 1, 0}} {
		j := &fakeJournal{head: c.head}
		ix := newIndex(options(nil, j))
		ix.Add(testVolume, write(0), 7)
		for range c.reads {
			hits(t, ix, 7, write(0))
		}
		var end uint32
		for _, p := range j.prefetched {
			if p[0] != end {
				t.Fatalf("%+v: loaded %v", c, j.prefetched)
			}
			end += p[1]
		}
		if end*blockBytes != c.want {
			t.Errorf("%+v: loaded %d bytes", c, end*blockBytes)
		}
	}
}
