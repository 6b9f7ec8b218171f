package units

import (
	"slices"
	"strings"
	"testing"
)

func TestLines(t *testing.T) {
	for n, want := range map[int]string{0: "", 50: strings.Repeat("\n  a", 50), 53: strings.Repeat("\n  a", 50) + "\n  and 3 more"} {
		if got := Lines(slices.Repeat([]string{"a"}, n)); got != want {
			t.Errorf("%d items: %q", n, got)
		}
	}
}
