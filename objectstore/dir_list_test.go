package objectstore

import (
	"fmt"
	"os"
	"testing"
)

// Reading a directory entry allocates, so allocations count the entries that a listing reads.
func TestDirListDoesNotReadSiblings(t *testing.T) {
	d, err := OpenDir(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	list := func() float64 {
		return testing.AllocsPerRun(5, func() {
			if found, err := d.List(t.Context(), "v/0/log/", "", 10); err != nil || len(found) > 0 {
				t.Fatal(found, err)
			}
		})
	}
	add := func(from, to int) {
		for n := from; n < to; n++ {
			if err := os.MkdirAll(d.path(dirObjects, "v", fmt.Sprint(n)), 0o700); err != nil {
				t.Fatal(err)
			}
		}
	}
	add(0, 1)
	few := list()
	add(1, 500)
	if many := list(); many > few+50 {
		t.Errorf("%v allocations beside 499 other volumes, and %v alone", many, few)
	}
}
