package readcache

import (
	"bufio"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/zeebo/xxh3"
)

// The packs file has a record for each pack, in order. Like the index file, it is updated in place and
// is only a hint. The index file lists a pack's slot as free.
//
//	record: 0   16 cells
//	        208 slot
//	        212 bit mask of the cells in use
//	        240 magic and version, "ISERGRP1"
//	        248 XXH3 of bytes 0 to 247
//	cell:   0   XXH3 of the volume's UUID
//	        8   line number
//	        12  block of the line
const (
	packsSuffix     = ".packs"
	packMagic       = "ISERGRP1"
	cellBytes       = 13
	packSlotOffset  = packCells * cellBytes
	packUsedOffset  = packSlotOffset + 4
	packMagicOffset = 240
	packSumOffset   = 248
	packBytes       = 256
)

func (x *index) encodePack(record []byte, k *pack) {
	clear(record)
	for i := range eachBit(k.used) {
		c, b := &k.cells[i], record[i*cellBytes:]
		le.PutUint64(b, x.volumes[c.volume].tag)
		le.PutUint32(b[8:], c.line)
		b[12] = c.block
	}
	le.PutUint32(record[packSlotOffset:], k.slot)
	le.PutUint16(record[packUsedOffset:], k.used)
	copy(record[packMagicOffset:], packMagic)
	le.PutUint64(record[packSumOffset:], xxh3.Hash(record[:packSumOffset]))
}

// decodePack loads pack n, and reports whether it took the whole record. After a crash, the slot or
// some of the blocks may be listed elsewhere too.
func (d *Disk) decodePack(record []byte, n uint32) (whole bool) {
	if string(record[packMagicOffset:packSumOffset]) != packMagic || le.Uint64(record[packSumOffset:]) != xxh3.Hash(record[:packSumOffset]) {
		return false
	}
	x, s, used := &d.index, le.Uint32(record[packSlotOffset:]), le.Uint16(record[packUsedOffset:])
	if s == 0 || s > x.slots || x.entries[s].list != listFree {
		return used == 0
	}
	k := x.packed.packs.at(n)
	for i := range eachBit(used) {
		b := record[i*cellBytes:]
		v, line, block := d.holderLocked(le.Uint64(b)), le.Uint32(b[8:]), uint32(b[12])
		if block >= packCells || x.blocksOf(v, uint64(line))>>block&1 != 0 {
			continue
		}
		if k.slot == 0 {
			x.assignPack(s, n)
		}
		x.fillCell(n*packCells+i, v, line, block)
	}
	return k.used == used
}

// openPacks opens the packs file, if there is one.
func (d *Disk) openPacks() error {
	f, err := d.fs.OpenFile(d.path+packsSuffix, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	d.packsFile = f
	return nil
}

// loadPacks reads the packs file, after the index file.
func (d *Disk) loadPacks() error {
	f := d.packsFile
	if f == nil {
		return nil
	}
	p, record, size := &d.index.packed, d.scratch[:packBytes], int64(0)
	for r := bufio.NewReaderSize(io.NewSectionReader(f, 0, int64(p.limit)*packBytes), lineBytes); ; size += packBytes {
		if _, err := io.ReadFull(r, record); err != nil {
			return f.Truncate(size)
		}
		d.mu.Lock()
		n := p.add()
		p.markChanged(n)
		if d.decodePack(record, n) {
			p.packs.at(n).isChanged, p.changed = false, p.changed[:len(p.changed)-1]
		}
		if p.packs.at(n).slot == 0 {
			p.unused = append(p.unused, n)
		}
		d.mu.Unlock()
	}
}

// savePacks writes up to limit of the records that changed. Only the writer calls it.
func (d *Disk) savePacks(limit int) (err error) {
	p, record := &d.index.packed, d.scratch[:packBytes]
	changed := d.takeChanged(&p.changed, limit)
	defer func() {
		if err != nil { // the next call writes them
			d.mu.Lock()
			defer d.mu.Unlock()
			p.changed = slices.Compact(slices.Sorted(slices.Values(append(p.changed, changed...))))
		}
	}()
	if len(changed) > 0 && d.packsFile == nil {
		f, err := d.fs.OpenFile(d.path+packsSuffix, os.O_RDWR|os.O_CREATE, 0o600)
		if err != nil {
			return err
		}
		d.mu.Lock()
		d.packsFile = f
		d.mu.Unlock()
		if err := d.fs.SyncDir(filepath.Dir(d.path)); err != nil {
			return err
		}
	}
	for _, n := range changed {
		d.mu.Lock()
		p.packs.at(n).isChanged = false
		d.index.encodePack(record, p.packs.at(n))
		d.mu.Unlock()
		if _, err := d.packsFile.WriteAt(record, int64(n-1)*packBytes); err != nil {
			return err
		}
		d.unsynced.Store(true)
	}
	return nil
}
