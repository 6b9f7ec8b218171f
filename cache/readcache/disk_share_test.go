package readcache

import (
	"testing"

	"github.com/isergate/isergate/cache/vfs"
)

func TestYield(t *testing.T) {
	for _, interleaved := range []bool{false, true} {
		mem := vfs.NewMem()
		v := openDisk(t, mem, 100)
		v.d.mayInterleave.Store(interleaved)
		wantSlots := func(when string, keep, want uint32) {
			t.Helper()
			ok := v.d.Yield(ctx, fileBytes(keep))
			if info, _ := mem.Stat(diskPath); info.Size != fileBytes(want) || ok != (keep == want) {
				t.Fatalf("%s: Yield returned %t, and left %d slots instead of %d", when, ok, slotsIn(info.Size), want)
			}
		}
		writeLines(v, 0, 70, Written)
		writeLines(v, 70, 30, Prefetched)
		v.Outdate(0, 10*LineSectors)
		wantSlots("without a claim", 89, 100)
		wantSlots("free slots", 90, 90)
		if n := v.ResidentBytes(); n != 90*8192 {
			t.Errorf("%d bytes are left", n)
		}
		v.d.SetShare(Share{Claimed: fileBytes(100)})
		wantSlots("over half of the cold space", 69, 90)
		wantSlots("half of it", 70, 70)
		writeLines(v, 100, 200, Written)
		wantSlots("after a scan", 0, 70)

		if err := v.d.c.Close(); err != nil {
			t.Fatal(err)
		}
		wantLines(t, openDisk(t, mem, 100), 70, 30, 30)
	}
}
