package readcache

import (
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/vfs"
)

func TestRepeatedScanDisplacesItsOwnVolume(t *testing.T) {
	for _, source := range []Source{Fetched, Prefetched} {
		for _, lines := range []uint64{85, 300} {
			guest := openDisk(t, vfs.NewMem(), 100)
			scanner := guest.d.Volume(uuid.UUID{2})
			writeLines(guest, 0, 35, source)
			for i := range 6 * lines {
				if !scanner.HasLine(i % lines * LineSectors) {
					writeLines(scanner, i%lines, 1, Speculated)
				}
				wantLines(t, scanner, i%lines, 1, 1)
			}
			wantLines(t, guest, 0, 35, 35)
		}
	}
}

func TestUnreadGuessesAreEvictedFirst(t *testing.T) {
	v := openDisk(t, vfs.NewMem(), 100)
	writeLines(v, 0, 100, Speculated)
	wantLines(t, v, 0, 80, 80)
	writeLines(v, 100, 300, Speculated)
	wantLines(t, v, 0, 80, 80)
	if got := v.TakeGoodGuesses(); got != 80 {
		t.Errorf("%d good guesses", got)
	}
	writeLines(v, 1000, 100, Written)
	wantLines(t, v, 100, 300, 0)
}
