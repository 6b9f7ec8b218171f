package readcache

import (
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/vfs"
)

func TestIndexMemory(t *testing.T) {
	const size = 2e12
	if perLine := float64(IndexBytes(size)) / float64(slotsIn(size)); perLine > 40 {
		t.Errorf("%.1f bytes per line", perLine)
	}
}

func TestHotSetSurvivesScansAndRestarts(t *testing.T) {
	mem := vfs.NewMem()
	v := openDisk(t, mem, 100)
	writeLines(v, 0, 80, Written)
	wantLines(t, v, 0, 80, 80)
	wantLines(t, v, 0, 80, 80)
	v.d.c.Close()
	v = openDisk(t, mem, 100)
	writeLines(v, 1000, 400, Written)
	for line := uint64(2000); line < 2400; line += 5 {
		writeLines(v, line, 5, Fetched)
		wantLines(t, v, line, 5, 5)
	}
	wantLines(t, v, 0, 80, 80)
	if lines, next := v.HotLines(0); len(lines) != 80 || next != 0 {
		t.Errorf("%d hot lines, next cursor %d", len(lines), next)
	}
}

func TestNewHotSetReplacesTheOld(t *testing.T) {
	v := openDisk(t, vfs.NewMem(), 100)
	writeLines(v, 0, 100, Prefetched)
	for range 6 {
		for line := uint64(1000); line < 1060; line++ {
			if !found(t, v, line*LineSectors, 8, 1) {
				writeLines(v, line, 1, Fetched)
				v.MarkRead(ctx, line*LineSectors, 8)
			}
		}
	}
	wantLines(t, v, 1000, 60, 60)
}

func TestPinnedLinesAreNotEvicted(t *testing.T) {
	v := openDisk(t, vfs.NewMem(), 100)
	other := v.d.Volume(uuid.UUID{2})
	writeLines(v, 0, 40, Written)
	v.Pin(80 * lineBytes)
	writeLines(v, 40, 40, Written)
	writeLines(other, 0, 400, Prefetched)
	wantLines(t, v, 0, 80, 80)
	v.Pin(0)
	writeLines(v, 1000, 400, Written)
	wantLines(t, v, 0, 80, 0)
}
