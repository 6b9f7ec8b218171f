package pool

import "testing"

func TestDenseReadsLoadASegmentOnce(t *testing.T) {
	const paid = 1 << 20 / loadedPerRead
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
