package config

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/units"
)

func TestMemoryFollowsTheCache(t *testing.T) {
	const gib = units.GiB
	for _, c := range []struct {
		cache, journal, memory units.Size
		files                  uint64
	}{
		{4 * gib, 4 * gib, gib, 2048},
		{4 * gib, 48 * gib, 2 * gib, 2048},
		{65 * gib, 4 * gib, 2 * gib, 8256},
		{700 * gib, 16 * gib, 11 * gib, 48896},
		{2 * units.TiB, 48 * gib, 32 * gib, 135168},
		{64 * units.TiB, 4 * gib, units.TiB, 1 << 20},
	} {
		sized := Config{DataDir: "/d", Memory: c.memory, Cache: Cache{ReadCache: c.cache, Journal: c.journal}}
		faults := sized.Complete()
		if faults != nil || sized.SuitableMemory() != c.memory || sized.SuitableFiles() != c.files || sized.MemoryAdvice() != "" || sized.Heap() < 500*units.MiB {
			t.Errorf("%+v: memory %s, %d files, heap %s, %q, %v", c, sized.SuitableMemory(), sized.SuitableFiles(), sized.Heap(), sized.MemoryAdvice(), faults)
		}
	}
}

func TestMemoryAdvice(t *testing.T) {
	for memory, want := range map[units.Size]string{0: "at least 8GiB, or better 32GiB", units.GiB: "may use", 7 * units.GiB: "at least 8GiB", 8 * units.GiB: ""} {
		c := Config{DataDir: "/d", Memory: memory, Cache: Cache{ReadCache: 2 * units.TiB}}
		c.Complete()
		if got := c.MemoryAdvice(); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("memory %s: %q", memory, got)
		}
	}
}
