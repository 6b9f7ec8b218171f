package readcache

import (
	"testing"

	"github.com/isergate/isergate/cache/vfs"
)

func TestInterleavedHitIsOneRead(t *testing.T) {
	mem, reads := vfs.NewMem(), 0
	fs := vfs.Faulty(mem, func(op vfs.Op, name string, _ int64, _ int) error {
		if op == vfs.OpRead && name == diskPath {
			reads++
		}
		return nil
	})
	v := openDisk(t, fs, 70)
	wantReads := func(when string, n int) {
		t.Helper()
		if err := v.d.c.Close(); err != nil {
			t.Fatal(err)
		}
		v = openDisk(t, fs, 70)
		wantLines(t, v, 0, 70, 70)
		if reads = 0; !found(t, v, 3, 8, 1) || reads != n {
			t.Errorf("%s: a hit took %d reads, want %d", when, reads, n)
		}
	}
	writeLines(v, 0, 1, Written)
	v.d.EnableInterleaving()
	writeLines(v, 1, 69, Written)
	wantReads("a disk with data keeps version 1", 2)

	v.d.EnableInterleaving()
	v.Drop()
	writeLines(v, 0, 70, Written)
	wantReads("an empty disk changes", 1)
	for _, at := range []int64{v.d.dataOffset(1, 9), v.d.dataOffset(70, 9) + sectorBytes} {
		if err := mem.Corrupt(diskPath, at, []byte{1}); err != nil {
			t.Fatal(err)
		}
	}
	wantLines(t, v, 0, 70, 68)
}
