package tier

import (
	"slices"
	"testing"
)

func TestHotLinesOfTheJournalComeInPages(t *testing.T) {
	inPool := make([]uint32, 2*hotPageLines)
	for i := range inPool {
		inPool[i] = uint32(i)
	}
	for _, onDisk := range []int{0, 5, hotPageLines} {
		var all []uint32
		for page, cursor := make([]uint32, onDisk), uint32(0); ; page = nil {
			if page, cursor = fillHotPage(page, inPool, cursor); len(page) > hotPageLines {
				t.Fatalf("a page of %d lines", len(page))
			}
			if all = append(all, page...); cursor == 0 {
				break
			}
		}
		if !slices.Equal(all[onDisk:], inPool) {
			t.Errorf("after %d lines of the disk: %d lines, want %d", onDisk, len(all)-onDisk, len(inPool))
		}
	}
	if page, next := fillHotPage(nil, inPool[:3], poolCursor+9); len(page) != 0 || next != 0 {
		t.Errorf("after the list has shrunk: %v, cursor %d", page, next)
	}
}
