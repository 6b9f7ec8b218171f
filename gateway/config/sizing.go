package config

import (
	"fmt"

	"github.com/isergate/isergate/gateway/units"
)

// The bytes of read cache for each byte of Memory.
const (
	// cachePerMemory leaves room to index written data in extents of 48 KiB, and for the objects of
	// volumes that are ten times as large as the cache.
	cachePerMemory = 64
	// Beyond mostCachePerMemory, the read cache's index takes the heap that uploads and maps need.
	mostCachePerMemory = 256
)

// SuitableMemory returns the Memory that suits the read cache and the journal, in whole GiB.
func (c *Config) SuitableMemory() units.Size {
	// A quarter of Memory holds otherMemory, and 8 MiB for each GiB of journal.
	forJournal := 4 * (otherMemory + c.Cache.Journal/128)
	size := max(c.Cache.ReadCache/cachePerMemory, forJournal)
	return (size + units.GiB - 1) / units.GiB * units.GiB
}

// LargestReadCache returns the largest read cache that works well with the given Memory.
func LargestReadCache(memory units.Size) units.Size { return memory * mostCachePerMemory }

// MemoryAdvice is empty unless Memory is too small for the read cache. It includes MemoryWarning.
func (c *Config) MemoryAdvice() string {
	text := c.MemoryWarning()
	if text != "" || c.Cache.ReadCache <= LargestReadCache(c.Memory) {
		return text
	}
	return fmt.Sprintf("memory is %s, which slows uploads and writes with a read cache of %s: raise memory to at least %s, or better %s, or lower cache.read_cache",
		c.Memory.Human(), c.Cache.ReadCache.Human(), (c.Cache.ReadCache+LargestReadCache(units.GiB)-1)/LargestReadCache(units.GiB)*units.GiB, c.SuitableMemory())
}

// SuitableFiles returns the limit of open files with which cached reads need not reopen files.
// The cache has two files for each segment. It takes a sixteenth of a low limit, and nearly half of
// a high one, up to 2^20.
func (c *Config) SuitableFiles() uint64 {
	files := 2 * uint64(c.Cache.ReadCache/c.Cache.Segment)
	return min(16*files, 2*files+4096, 1<<20)
}
