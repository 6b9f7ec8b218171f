package readcache

import (
	"fmt"

	"github.com/isergate/isergate/cache/vfs"
)

// checkSizeAtOpen reports a data file that ends inside a slot, or well before the end of its index.
func (d *Disk) checkSizeAtOpen(size int64) {
	slots := uint32(slotsIn(size))
	if indexed, err := d.indexFile.Size(); size != fileBytes(slots) || err == nil && indexed > indexFileBytes(slots) {
		d.reportTruncation(size)
	}
}

// repairTruncation frees the slots that another program has cut off the data file, and allocates them
// again. The writer calls it before each batch, whose writes would hide the truncation.
func (d *Disk) repairTruncation() error {
	slots := d.index.slots // only the writer changes it
	size, err := d.file.Size()
	if err != nil || size >= fileBytes(slots) {
		return err
	}
	d.reportTruncation(size)
	for s := uint32(slotsIn(size)) + 1; s <= slots; s++ {
		d.mu.Lock()
		d.index.clearSlot(s)
		d.mu.Unlock()
	}
	return vfs.Extend(d.file, fileBytes(slots))
}

func (d *Disk) reportTruncation(size int64) {
	d.c.o.Logger.Warn("read cache: the file was truncated; its data is fetched again", "path", d.path, "bytes", size)
	if report := d.c.o.OnTruncation; report != nil {
		d.c.running.Go(func() { report(fmt.Errorf("%s was truncated to %d bytes", d.path, size)) })
	}
}
