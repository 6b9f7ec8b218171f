package disks

import (
	"cmp"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/disks/journaldir"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore"
)

// keptFree is the free space below which the read cache stops growing.
const keptFree = units.GiB

// cacheDisk describes the file system of the read cache.
type cacheDisk struct {
	space     units.Size // free, or already taken by the read cache and the journal
	journal   units.Size // 0 if that is on another file system
	hasBucket bool
}

// RoomForReadCache returns how large a read cache its file system can hold beside the node's other files.
// The directories need not exist.
func RoomForReadCache(c *config.Config) (units.Size, error) {
	dir, journal := cmp.Or(c.Cache.ReadCacheDir, c.DataDir), cmp.Or(c.Cache.JournalDir, c.DataDir)
	free, err := vfs.OS().Free(ExistingParent(dir))
	if err != nil {
		return 0, fmt.Errorf("cannot measure the free space in %s: %w", dir, err)
	}
	d := cacheDisk{space: units.Size(free) + Used(filepath.Join(dir, "readcache"))}
	if Device(journal) == Device(dir) {
		d.space += Used(filepath.Join(journal, journaldir.Journal))
		d.journal = c.Cache.Journal
	}
	bucket, _ := objectstore.ParseURL(c.Bucket.URL) // a complete configuration has a valid one
	d.hasBucket = bucket.Dir != "" && Device(bucket.Dir) == Device(dir)
	return d.room(), nil
}

func (d cacheDisk) room() units.Size {
	room := max(d.space-d.journal-keptFree, 0)
	room -= min(2*d.journal, room/2) // spill files, of which a small disk holds fewer
	if d.hasBucket {
		room /= 2
	}
	return room / 10 * 9 // a tenth holds the maps of ten times the cache's data
}

// Used returns the size of a file, or of the readable files in a directory.
func Used(path string) (size units.Size) {
	_ = filepath.Walk(path, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			size += units.Size(info.Size())
		}
		return nil
	})
	return size
}
