//go:build !race

package readcache

import (
	"testing"

	"github.com/isergate/isergate/cache/vfs"
)

// TestHitAllocs: a chunk that is in memory or on the local media costs no allocation.
func TestHitAllocs(t *testing.T) {
	o, _ := withMedia(Options{MemoryBytes: 4 << 20}, 32<<20)
	c := open(t, o)
	c.poison = false
	var b backend
	const n = 256 // a quarter of them at a time is in memory
	b.hitRate(t, c, 0, n)
	i := 0
	read := func() {
		r := c.Hit(key(i % n))
		if r == nil {
			t.Fatalf("chunk %d is not at hand", i%n)
		}
		r.Release()
		i++
	}
	for range 4 * n { // what grows once has grown
		read()
	}
	before := value(c.stats.mediaHits)
	if got := testing.AllocsPerRun(n, read); got != 0 {
		t.Errorf("%v allocations", got)
	}
	if value(c.stats.mediaHits) == before {
		t.Error("the media was not used")
	}
}

func TestHitInARealFileDoesNotAllocate(t *testing.T) {
	v := open(t, Options{ReserveBytes: 1}).OpenDisk(vfs.OS(), t.TempDir()+"/lines", fileBytes(8)).Volume(vol)
	writeLines(v, 0, 1, Written)
	wantLines(t, v, 0, 1, 1)
	pieces := []Piece{piece(0, 8, 1)}
	if n := testing.AllocsPerRun(100, func() { v.Read(pieces) }); n != 0 {
		t.Errorf("a hit allocates %v times", n)
	}
}
