package recoverycmd

import (
	"strings"
	"testing"
)

func TestFirstCopyLastsAsLongAsTheLargestShare(t *testing.T) {
	if got := firstCopyNote(3<<40, 1<<40, 100<<20); !strings.Contains(got, "about 3 TiB") || !strings.Contains(got, "at least 2h54m") {
		t.Error(got)
	}
}
