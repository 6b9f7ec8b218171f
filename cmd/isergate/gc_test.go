package main

import (
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestDryRunSaysWhatItOmits(t *testing.T) {
	s := startShell(t)
	s.ok("volume create v --size 1MiB")
	s.ok("volume wait --level object v")
	s.ok("volume gc v --dry-run", "Would defragment", "The estimate omits")
}

func TestRelocationIsNoChange(t *testing.T) {
	v := api.Volume{Relocations: 2}
	v.Watermarks.Acked.LSN = 7
	if got := changeCount(v); got != 5 {
		t.Errorf("%d changes, want 5", got)
	}
}
