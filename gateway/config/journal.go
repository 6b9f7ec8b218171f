package config

import (
	"cmp"
	"fmt"
	"path/filepath"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway/internal/disks/journaldir"
)

// keepJournalDir undoes a change of cache.journal_dir until the journal has been moved.
func (c *Config) keepJournalDir() {
	wanted := c.Cache.JournalDir
	previous, ok := journaldir.Unmoved(vfs.OS(), c.DataDir, wanted)
	if !ok {
		return
	}
	local := filepath.Join(c.DataDir, journaldir.Journal)
	advice := fmt.Sprintf("move everything in %s to %s", previous, wanted)
	if previous == "" {
		advice = fmt.Sprintf("move %s to %s", local, filepath.Join(wanted, journaldir.Journal))
	} else if wanted == "" {
		advice = fmt.Sprintf("replace the file %s with the directory %s", local, filepath.Join(previous, journaldir.Journal))
	}
	c.Cache.JournalDir = previous
	c.warnings = append(c.warnings, fmt.Sprintf("cache.journal_dir: the change has no effect, because the journal is still in %s: stop the gateway and %s",
		cmp.Or(previous, c.DataDir), advice))
}
