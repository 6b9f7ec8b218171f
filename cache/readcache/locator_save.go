package readcache

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/fair"
)

const (
	// usualPlaces in a page leave enough room for chance. A place that does not fit is left out.
	usualPlaces = placesPerPage * 3 / 4
	// A large table is made in so many passes over the index, to save memory.
	tablePasses  = 8
	minPassPages = 1024
	// tableStep is short, because a commit may wait for it.
	tableStep = 256 << 10
)

// dueTail returns the length of the tail from which a new table is due. Making one then writes at most a
// fiftieth of what the new lines have written.
func dueTail(slots uint32) uint32 { return max(slots/128, 1<<14) }

// maxTail returns the length at which a locator is given up, because nobody renews it.
func maxTail(slots uint32) uint32 { return max(8*dueTail(slots), 1<<20) }

// locator is the state of a Disk's locator file.
type locator struct {
	locatorFile             // changed under Disk.mu; after the load, only by the writer
	appended    int         // of index.placed, to the file; owned by the writer
	renewing    atomic.Bool // the next file needs all of index.placed
}

// swapLocator returns the previous file, or nil.
func (d *Disk) swapLocator(next locatorFile) vfs.File {
	d.mu.Lock()
	defer d.mu.Unlock()
	previous := d.locator.file
	d.locator.locatorFile = next
	return previous
}

func (d *Disk) removeLocator(f vfs.File) {
	// An outdated one that stays only causes misses while the index loads.
	_ = errors.Join(f.Close(), d.fs.Remove(d.path+locatorSuffix))
}

// append adds places to the tail.
func (l *locatorFile) append(places []place) error {
	b := make([]byte, 0, len(places)*keyedPlaceBytes)
	for _, p := range places {
		b = le.AppendUint32(p.appendTo(b), p.key)
	}
	_, err := l.file.WriteAt(b, pageOffset(l.pages)+int64(l.tail)*keyedPlaceBytes)
	l.tail += uint32(len(places))
	return err
}

// extendLocator saves the new places, or else deletes the file. Only the writer calls it.
func (d *Disk) extendLocator() {
	x, l := &d.index, &d.locator
	if next := l.locatorFile; next.file != nil && l.appended < len(x.placed) {
		err := next.append(x.placed[l.appended:])
		if err != nil || next.tail > maxTail(x.slots) || next.interleaved != d.interleaved.Load() {
			d.removeLocator(d.swapLocator(locatorFile{}))
		} else {
			d.swapLocator(next)
		}
	}
	if !l.renewing.Load() {
		x.placed = x.placed[:0]
	}
	l.appended = len(x.placed)
}

// LocatorDue reports whether there is no locator file, or a start would take long to read its changes.
func (d *Disk) LocatorDue() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.locator.file == nil || d.locator.tail >= dueTail(d.index.slots)
}

// SaveLocator writes a new locator file, with which the next StartDisk can serve reads before it has loaded
// the index. The disk keeps that file up to date from then on. The index must be loaded, and calls must not
// overlap with each other or with the cache's Close.
func (d *Disk) SaveLocator(ctx context.Context) error {
	if !d.Up() {
		return nil
	}
	d.locator.renewing.Store(true)
	defer d.locator.renewing.Store(false)
	path := d.path + locatorSuffix
	f, err := d.fs.OpenFile(path+".tmp", os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	next := locatorFile{file: f, pages: uint32(d.countPlaces()/usualPlaces + 1), interleaved: d.interleaved.Load()}
	err = d.writeTable(ctx, next)
	var previous vfs.File
	if err == nil {
		previous, err = d.adoptLocator(ctx, next)
	}
	if err != nil {
		return errors.Join(err, f.Close(), d.fs.Remove(path+".tmp"))
	}
	if previous != nil {
		_ = previous.Close() // it is deleted
	}
	return d.fs.SyncDir(filepath.Dir(path))
}

var errWriterStalled = errors.New("the read cache's disk has failed or stalled")

// adoptLocator has the writer complete the new file and replace the previous one, which it returns.
func (d *Disk) adoptLocator(ctx context.Context, next locatorFile) (previous vfs.File, err error) {
	done := make(chan struct{})
	adopt := func() {
		defer close(done)
		if err = next.append(d.index.placed); err == nil {
			err = d.fs.Rename(d.path+locatorSuffix+".tmp", d.path+locatorSuffix)
		}
		if err == nil {
			previous, d.locator.appended = d.swapLocator(next), len(d.index.placed)
			d.unsynced.Store(true)
		}
	}
	if !d.enqueue(ctx, update{source: callback, call: adopt}, 0) {
		return nil, errWriterStalled
	}
	<-done
	return previous, err
}

// writeTable writes the header and the table, durably.
func (d *Disk) writeTable(ctx context.Context, l locatorFile) error {
	f, pages := l.file, l.pages
	header := append(le.AppendUint32([]byte(locatorMagic), pages), 0, 0, 0, 0)
	if l.interleaved {
		header[12] = 1
	}
	if _, err := f.WriteAt(le.AppendUint64(header, xxh3.Hash(header)), 0); err != nil {
		return err
	}
	perPass := min(max(pages/tablePasses+1, minPassPages), pages)
	buf, used := make([]byte, int(perPass)*pageBytes), make([]uint16, perPass)
	for first := uint32(0); first < pages; first += perPass {
		n := min(perPass, pages-first)
		clear(buf)
		clear(used)
		err := d.eachPlace(ctx, func(places []place) {
			for _, p := range places {
				if i := pageOf(p.key, pages) - first; i < n && used[i] < placesPerPage {
					p.appendTo(buf[int(i)*pageBytes+int(used[i])*placeBytes:][:0])
					used[i]++
				}
			}
		})
		for at, end := 0, int(n)*pageBytes; at < end && err == nil; at += tableStep {
			step, off := buf[at:min(at+tableStep, end)], pageOffset(first)+int64(at)
			if _, err = f.WriteAt(step, off); err == nil {
				err = vfs.WriteBack(f, off, int64(len(step)))
			}
		}
		if err != nil {
			return err
		}
	}
	return f.SyncData()
}

// countPlaces takes each pack for full.
func (d *Disk) countPlaces() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	x := &d.index
	return int64(x.slots-x.lists[listFree].n) + int64(x.packed.packs.len)*packCells
}

// eachPlace passes the places of all lines and packed blocks to visit, in steps and without the lock.
func (d *Disk) eachPlace(ctx context.Context, visit func([]place)) error {
	x := &d.index
	var places []place
	var y fair.Yielder
	for s, more := uint32(1), true; more && ctx.Err() == nil; y.Step() {
		places = places[:0]
		d.mu.Lock()
		for end := s + scanStep; s < end && s <= x.slots; s++ {
			switch e := &x.entries[s]; {
			case e.list == listFree:
			case e.volume != packVolume:
				places = append(places, x.placeOfSlot(s))
			default:
				for i := range eachBit(x.packed.packs.at(e.line).used) {
					places = append(places, x.placeOfCell(e.line*packCells+i))
				}
			}
		}
		more = s <= x.slots
		d.mu.Unlock()
		visit(places)
	}
	return ctx.Err()
}
