// Package disks checks and locks the directories of a node. Check is the one check that the start,
// init, doctor and the offline commands share.
//
// An unmounted disk looks like an empty directory. So does a new disk, on which a node must start.
// The mount table tells them apart: see mounts.go.
//
// A node that started a new journal beside its old data directory would serve old data in place of
// acknowledged writes, whether a disk is mounted there or not. Two files prevent that:
//
//	JOURNAL_DIR/owner   the node's UUID and a newline
//	DATA_DIR/journal    the same line, then JOURNAL_DIR and a newline
//
// The second file takes the name of the default journal directory. So no version of the gateway
// can start a journal there, even one that does not know cache.journal_dir.
package disks

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/disks/journaldir"
)

// checkLayout returns an error if a configured directory is missing, or if the node's journal is not
// where the configuration says.
func checkLayout(fsys vfs.FS, c *config.Config) error {
	return errors.Join(checkJournal(fsys, c), checkDir(fsys, "cache.read_cache_dir", c.Cache.ReadCacheDir))
}

func checkDir(fsys vfs.FS, key, dir string) error {
	if dir == "" {
		return nil
	}
	switch info, err := fsys.Stat(dir); {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%s: %s does not exist: mount its disk, or create the directory if the disk is new", key, dir)
	case err != nil:
		return fmt.Errorf("%s: %w", key, err)
	case !info.Dir:
		return fmt.Errorf("%s: %s is not a directory", key, dir)
	}
	return nil
}

func checkJournal(fsys vfs.FS, c *config.Config) error {
	dir := c.Cache.JournalDir
	if err := checkDir(fsys, "cache.journal_dir", dir); err != nil {
		return err
	}
	local, external := filepath.Join(c.DataDir, journaldir.Journal), filepath.Join(dir, journaldir.Journal)
	info, err := fsys.Stat(local)
	switch {
	case dir == "" && (err != nil || info.Dir):
		return nil
	case errors.Is(err, fs.ErrNotExist):
		if exists(fsys, filepath.Join(c.DataDir, "maps")) && !exists(fsys, external) {
			return fmt.Errorf("cache.journal_dir: this node has run before, but %s holds no journal: mount its disk. "+
				"If the journal is lost for good, create the empty directory %s", dir, external)
		}
		return nil
	case err != nil:
		return fmt.Errorf("data directory: %w", err)
	case info.Dir && exists(fsys, external):
		return fmt.Errorf("cache.journal_dir: both %s and %s exist: finish the move, or rename the one that is incomplete or older", local, external)
	case info.Dir:
		return fmt.Errorf("cache.journal_dir: the journal is still in the data directory: stop the gateway and move %s to %s", local, external)
	}

	node, recorded, err := journaldir.ReadMarker(fsys, local)
	if err != nil {
		return err
	}
	if dir == "" {
		return fmt.Errorf("this node's journal is in %s: set cache.journal_dir to it, or replace the file %s with the directory %s",
			recorded, local, filepath.Join(recorded, journaldir.Journal))
	}
	owner, _, err := journaldir.ReadMarker(fsys, filepath.Join(dir, journaldir.Owner))
	// A directory that the node used earlier may still have its owner file.
	vacated := owner == node && dir != recorded && !exists(fsys, external)
	switch {
	case errors.Is(err, fs.ErrNotExist), vacated:
		return fmt.Errorf("cache.journal_dir: %s does not hold this node's journal, last seen in %s: mount its disk. "+
			"If you changed the key, move everything in the old directory to the new one. "+
			"If the disk is lost for good, remove the file %s and create the empty directory %s; this discards writes that only the journal held",
			dir, recorded, local, external)
	case err == nil && owner != node:
		return foreign(dir, owner)
	}
	return err
}

// Claim checks the layout and binds the journal directory to a node, durably. It must succeed before the
// journal is opened, and may be repeated after a crash at any point.
func Claim(fsys vfs.FS, c *config.Config, node uuid.UUID) error {
	if err := checkLayout(fsys, c); err != nil {
		return err
	}
	if c.Cache.ReadCacheDir != "" {
		old := filepath.Join(c.DataDir, "readcache")
		if info, err := fsys.Stat(old); err == nil && !info.Dir {
			_ = fsys.Remove(old) // it only wastes space
			for _, suffix := range []string{".index", ".packs", ".locator", ".recent0", ".recent1", ".recent-locator"} {
				_ = fsys.Remove(old + suffix)
			}
		}
	}
	dir := c.Cache.JournalDir
	if dir == "" {
		return nil
	}
	ownerFile, local := filepath.Join(dir, journaldir.Owner), filepath.Join(c.DataDir, journaldir.Journal)
	owner, _, err := journaldir.ReadMarker(fsys, ownerFile)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = vfs.WriteFile(fsys, ownerFile, fmt.Appendln(nil, node), 0o600)
	case err == nil && owner != node.String():
		return foreign(dir, owner)
	case err == nil: // a killed process may have written it without a sync
		err = fsys.SyncDir(dir)
	}
	if err != nil {
		return fmt.Errorf("cache.journal_dir: %w", err)
	}
	if _, recorded, _ := journaldir.ReadMarker(fsys, local); recorded == dir {
		return fsys.SyncDir(c.DataDir)
	}
	return vfs.WriteFile(fsys, local, fmt.Appendf(nil, "%s\n%s\n", node, dir), 0o600)
}

func foreign(dir, owner string) error {
	return fmt.Errorf("cache.journal_dir: %s belongs to another node, %q: check that the right disks are mounted there and at data_dir, "+
		"or give this node a directory of its own", dir, owner)
}

func exists(fsys vfs.FS, name string) bool {
	_, err := fsys.Stat(name)
	return err == nil
}
