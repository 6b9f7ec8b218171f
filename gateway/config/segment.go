package config

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"

	"github.com/isergate/isergate/gateway/units"
)

// keepSegment adopts the segment size of an existing journal, which cannot be opened with another.
// Files of unequal size are damage, which the journal reports.
func (c *Config) keepSegment() {
	dir := filepath.Join(cmp.Or(c.Cache.JournalDir, c.DataDir), "journal")
	first, err := os.Stat(filepath.Join(dir, "000000"))
	if err != nil {
		return
	}
	size := units.Size(first.Size())
	second, err := os.Stat(filepath.Join(dir, "000001"))
	if size == c.Cache.Segment || size < minSegment || err != nil || second.Size() != first.Size() {
		return
	}
	text := fmt.Sprintf("cache.segment: %s applies only to a new journal, so this node keeps %s: set the key to that", c.Cache.Segment, size)
	if c.Cache.Segment = size; c.Cache.Journal < 4*size {
		c.Cache.Journal = 4 * size
		text += fmt.Sprintf(", and cache.journal to its minimum of %s", c.Cache.Journal)
	}
	c.warnings = append(c.warnings, text)
}
