package readcache

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/isergate/isergate/cache/vfs"
)

const (
	defaultReserve = 1 << 30
	// shrinkInterval is how often the writer looks at the free space of the file system.
	shrinkInterval = 2 * time.Second
)

// affordable returns how many of its slots a data file may keep. Once other files have taken a
// quarter of the reserve, the cache restores all of it.
func affordable(files vfs.FS, path string, slots uint32, reserve int64) uint32 {
	free, err := files.Free(filepath.Dir(path))
	if err != nil || free >= reserve/4*3 {
		return slots
	}
	return uint32(slotsIn(fileBytes(slots) - (reserve - free)))
}

// TrimDisk cuts the files of a closed Disk to size bytes, and further if their file system is
// nearly full. Call it before opening anything that needs free space.
func TrimDisk(files vfs.FS, path string, size int64) error {
	cut := func(path string, size int64) error {
		f, err := files.OpenFile(path, os.O_RDWR, 0)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		} else if err != nil {
			return err
		}
		return errors.Join(f.Truncate(size), f.Close())
	}
	info, err := files.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	slots := uint32(slotsIn(info.Size))
	keep := min(uint32(slotsIn(size)), affordable(files, path, slots, defaultReserve))
	if keep >= slots {
		return nil
	}
	return errors.Join(cut(path+".index", indexFileBytes(keep)), cut(path, fileBytes(keep)))
}

// shrink gives the end of the data file back to a nearly full file system, including pinned lines:
// writes matter more. A concurrent read of such a slot is a miss. Only the writer calls it.
func (d *Disk) shrink() error {
	x := &d.index
	if !d.Up() || x.slots == 0 || d.borrowed() > 0 { // the borrower shrinks first
		return nil
	}
	keep := affordable(d.fs, d.path, x.slots, d.c.o.ReserveBytes)
	if keep == x.slots {
		return nil
	}
	if err := d.repairTruncation(); err != nil {
		return err
	}
	d.c.o.Logger.Warn("read cache shrinks: its file system is nearly full", "path", d.path, "bytes", fileBytes(keep))
	for x.slots > keep {
		d.mu.Lock()
		d.removeLastLocked()
		d.mu.Unlock()
	}
	d.fullAt = time.Now()
	return d.truncateFiles()
}

// removeLastLocked takes the last slot out of the index, whatever it holds.
func (d *Disk) removeLastLocked() {
	x := &d.index
	s := x.slots
	x.clearSlot(s)
	x.unlink(s)
	d.dirty.remove(s, x.entries[s].dirty)
	d.fresh.remove(s, x.entries[s].dirty)
	x.entries[s], x.slots = entry{}, s-1
}

// truncateFiles cuts the files to the slots of the index. The data goes first, because saving the index
// may need space.
func (d *Disk) truncateFiles() error {
	keep := d.index.slots
	return errors.Join(d.file.Truncate(fileBytes(keep)), d.saveIndex(savedPerBatch), d.savePacks(savedPerBatch), d.indexFile.Truncate(indexFileBytes(keep)))
}
