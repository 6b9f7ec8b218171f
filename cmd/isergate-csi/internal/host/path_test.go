package host

import (
	"bytes"
	"strings"
	"testing"
)

// identification has a port's NAA designator before that of the logical unit.
var identification = bytes.Join([][]byte{
	{0, 0x83, 0, 40},
	{1, 0x13, 0, 16}, bytes.Repeat([]byte{0x55}, 16),
	{1, 0x03, 0, 16}, bytes.Repeat([]byte{0x66}, 16),
}, nil)

func TestParseNAA(t *testing.T) {
	if got := parseNAA(identification); got != strings.Repeat("66", 16) {
		t.Errorf("got %q", got)
	}
	for n := range identification {
		if got := parseNAA(identification[:n]); got != "" {
			t.Errorf("the first %d bytes give %q", n, got)
		}
	}
	if got := parseNAA(append([]byte{0x7F}, identification[1:]...)); got != "" {
		t.Errorf("an absent unit gives %q", got)
	}
}

func FuzzParseNAA(f *testing.F) {
	f.Add(identification)
	f.Fuzz(func(t *testing.T, page []byte) {
		if naa := parseNAA(page); naa != "" && len(naa) != 32 {
			t.Errorf("got %q", naa)
		}
	})
}
