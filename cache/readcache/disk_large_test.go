package readcache

import (
	"io/fs"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/vfs"
)

// fillIndex gives all slots to lines of v, without any data.
func fillIndex(t *testing.T, v *DiskVolume) {
	d, x := v.d, &v.d.index
	if err := d.file.Truncate(fileBytes(d.maxSlots)); err != nil {
		t.Fatal(err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	x.grow(d.maxSlots)
	for line := range d.maxSlots {
		x.setBlocks(x.admit(v, line, Fetched), 1)
	}
	x.changed = nil
	clear(x.isChanged)
}

// Saving a page of the index takes a millisecond here.
func TestWriteDoesNotWaitForTheIndexOfADeletion(t *testing.T) {
	for _, pages := range []uint32{300, 3000} {
		synctest.Test(t, func(t *testing.T) {
			var saved atomic.Uint32
			v := openDisk(t, vfs.Faulty(vfs.NewMem(), func(op vfs.Op, name string, _ int64, _ int) error {
				if op == vfs.OpWrite && name == diskPath+".index" {
					saved.Add(1)
					time.Sleep(time.Millisecond)
				}
				return nil
			}), pages*pageEntries)
			fillIndex(t, v)
			v.Drop()
			synctest.Wait()
			began := time.Now()
			writeLines(v.d.Volume(uuid.UUID{9}), 0, 1, Fetched)
			if took := time.Since(began); took > 600*time.Millisecond {
				t.Errorf("%d pages: a write took %s", pages, took)
			}
			if time.Sleep(5 * time.Second); saved.Load() < pages {
				t.Errorf("%d of %d pages were saved", saved.Load(), pages)
			}
		})
	}
}

// Moving a line takes a millisecond here.
func TestWriteDoesNotWaitForAWholeYield(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := openDisk(t, vfs.Faulty(vfs.NewMem(), func(op vfs.Op, name string, _ int64, n int) error {
			if op == vfs.OpRead && name == diskPath && n >= lineBytes {
				time.Sleep(time.Millisecond)
			}
			return nil
		}), 640)
		writeLines(v, 0, 640, Fetched)
		v.Outdate(0, 320*LineSectors)
		yielded := make(chan bool)
		go func() { yielded <- v.d.Yield(ctx, fileBytes(320)) }()
		synctest.Wait()
		began := time.Now()
		writeLines(v, 320, 1, Fetched)
		if took := time.Since(began); !<-yielded || took > 150*time.Millisecond {
			t.Errorf("the file has not shrunk, or a write took %s", took)
		}
		wantLines(t, v, 320, 320, 320)
	})
}

func TestEvictionSetsPinnedLinesAsideInSteps(t *testing.T) {
	v := openDisk(t, vfs.NewMem(), 3*scanStep)
	fillIndex(t, v)
	v.Outdate(0, LineSectors)
	other := v.d.Volume(uuid.UUID{9})
	writeLines(other, 0, 1, Fetched)
	v.Pin(3 * scanStep * lineBytes)
	v.d.mu.Lock()
	victim, aside := v.d.index.victim(newcomer{}), v.d.index.lists[listPinned].n
	v.d.mu.Unlock()
	if victim != noVictimYet || aside != scanStep {
		t.Errorf("victim %d after %d lines in one hold of the lock", victim, aside)
	}
	writeLines(other, 1, 1, Fetched)
	wantLines(t, other, 0, 2, 1)
	wantLines(t, other, 1, 1, 1)
}

// edgeFS has a data file that counts the pages which a write would have to read.
type edgeFS struct {
	vfs.FS
	file edgeFile
}

type edgeFile struct {
	vfs.File
	cached            map[int64]bool
	waits, prefetched int
}

func (p *edgeFS) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	f, err := p.FS.OpenFile(name, flag, perm)
	if name != diskPath || err != nil {
		return f, err
	}
	p.file = edgeFile{File: f, cached: map[int64]bool{}}
	return &p.file, nil
}

func (f *edgeFile) Prefetch(off, n int64) bool {
	for page := off / pageBytes; page*pageBytes < off+n; page++ {
		if !f.cached[page] {
			f.cached[page] = true
			f.prefetched++
		}
	}
	return true
}

func (f *edgeFile) WriteAt(p []byte, off int64) (int, error) {
	for _, edge := range []int64{off, off + int64(len(p))} {
		if edge%pageBytes != 0 && !f.cached[edge/pageBytes] {
			f.waits++
		}
		f.cached[edge/pageBytes] = true
	}
	return f.File.WriteAt(p, off)
}

func TestWriterDoesNotWaitForSharedPages(t *testing.T) {
	disk := &edgeFS{FS: vfs.NewMem()}
	v, f := openDisk(t, disk, 128), &disk.file
	v.d.EnableInterleaving()
	write := func(first, n uint64) {
		clear(f.cached)
		f.waits, f.prefetched = 0, 0
		for line := first; line < first+n; line++ {
			v.Write(ctx, piece(line*LineSectors, LineSectors, 1), Fetched)
		}
		v.d.Wait(ctx)
	}
	write(0, 128)
	for line := range uint64(10) {
		v.Outdate(line*7*LineSectors, LineSectors)
	}
	for _, c := range []struct {
		name  string
		first uint64
	}{{"free and evicted slots", 200}, {"evicted slots", 300}, {"overwrites", 300}} {
		if write(c.first, 20); f.waits > 0 || f.prefetched > 40 {
			t.Errorf("%s: 20 lines waited for %d pages, and prefetched %d", c.name, f.waits, f.prefetched)
		}
	}
}
