package readcache

import (
	"encoding/binary"
	"slices"

	"github.com/zeebo/xxh3"
)

// The index file lists the slots in order, 31 to a sector. It is updated in place and is only a
// hint: a wrong entry leads to data that fails verification. All numbers are little-endian.
//
//	sector: 0   31 entries
//	        496 magic and version, "ISERGRC1", or "ISERGRC2" if the data file is interleaved
//	        504 XXH3 of bytes 0 to 503, plus the number of the first slot
//	entry:  0   XXH3 of the volume's UUID
//	        8   line number
//	        12  bit mask of the 4 KiB blocks that hold data; 0 for a free slot
//	        14  1 if the line is protected or warm
//	        15  reserved
const (
	indexMagic       = "ISERGRC1"
	interleavedMagic = "ISERGRC2"
	recordBytes      = 16
	sectorEntries    = 31
	magicOffset      = sectorEntries * recordBytes
	sumOffset        = magicOffset + len(indexMagic)

	pageBytes   = 4096 // the unit of writing
	pageEntries = pageBytes / sectorBytes * sectorEntries
)

var le = binary.LittleEndian

func indexFileBytes(slots uint32) int64 {
	return (int64(slots) + pageEntries - 1) / pageEntries * pageBytes
}

func indexSum(sector []byte, first uint32) uint64 {
	return xxh3.Hash(sector[:sumOffset]) + uint64(first)
}

func (d *Disk) encodeSector(sector []byte, first uint32) {
	x := &d.index
	clear(sector)
	for s := first; s < first+sectorEntries && s <= x.slots; s++ {
		e, record := &x.entries[s], sector[(s-first)*recordBytes:]
		if e.list == listFree || e.volume == packVolume {
			continue
		}
		le.PutUint64(record, x.volumes[e.volume].tag)
		le.PutUint32(record[8:], e.line)
		le.PutUint16(record[12:], e.blocks)
		if e.isHot() {
			record[14] = 1
		}
	}
	if copy(sector[magicOffset:], indexMagic); d.interleaved.Load() {
		copy(sector[magicOffset:], interleavedMagic)
	}
	le.PutUint64(sector[sumOffset:], indexSum(sector, first))
}

// decodeSector loads entries into free slots. It ignores a damaged sector or an unknown version.
func (d *Disk) decodeSector(sector []byte, first uint32) {
	if le.Uint64(sector[sumOffset:]) != indexSum(sector, first) {
		return
	}
	switch string(sector[magicOffset:sumOffset]) {
	case indexMagic:
	case interleavedMagic:
		d.interleaved.Store(true)
	default:
		return
	}
	x := &d.index
	var v *DiskVolume
	var entries [sectorEntries]entry
	var chains [sectorEntries]uint32
	for i := range entries {
		e, record := &entries[i], sector[i*recordBytes:]
		if le.Uint16(record[12:]) == 0 || first+uint32(i) > x.slots {
			continue
		}
		if tag := le.Uint64(record); v == nil || v.tag != tag {
			v = d.volumeLocked(tag)
		}
		e.volume, e.line, e.blocks, e.list = v.number, le.Uint32(record[8:]), le.Uint16(record[12:]), listProbation+record[14]&1
		chains[i], _ = x.hash(e.volume, e.line)
	}
	// Loading is bound by memory latency. Walking all hash chains in step first overlaps the waits.
	for i, at := range chains {
		chains[i] = x.buckets[at]
	}
	for range 3 {
		for i, s := range chains {
			chains[i] = x.entries[s].chain
		}
	}
	for i, e := range entries {
		// A line is listed twice if it moved and a crash preserved both entries.
		if e.blocks != 0 && x.find(e.volume, e.line) == 0 {
			x.assign(first+uint32(i), e.volume, e.line, e.list)
			x.setBlocks(first+uint32(i), e.blocks)
		}
	}
}

// loadIndex reads the index file. Slots whose entries cannot be read stay free.
func (d *Disk) loadIndex() {
	x := &d.index
	sectors := min(x.slots/sectorEntries+1, 2048)
	buf := make([]byte, sectors*sectorBytes)
	for at := uint32(0); at*sectorEntries < x.slots; at += sectors {
		n, _ := d.indexFile.ReadAt(buf, int64(at)*sectorBytes)
		for i := range uint32(n / sectorBytes) {
			d.decodeSector(buf[i*sectorBytes:][:sectorBytes], (at+i)*sectorEntries+1)
		}
	}
	x.changed = nil
	clear(x.isChanged)
}

// savedPerBatch is how many pages of the index, and records of packs, the writer saves after a batch,
// beyond what the batch itself can have changed. A deletion may change all of them, and reads and
// moves wait for the writer.
const savedPerBatch = 256

// takeChanged removes up to limit numbers from the front of a list. It wakes the writer for the rest.
func (d *Disk) takeChanged(list *[]uint32, limit int) (taken []uint32) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(*list) <= limit {
		taken, *list = *list, nil
		return taken
	}
	taken, *list = (*list)[:limit:limit], (*list)[limit:]
	raise(d.wake)
	return taken
}

// saveIndex writes up to limit of the pages that changed. Only the writer calls it.
func (d *Disk) saveIndex(limit int) error {
	x := &d.index
	pages := d.takeChanged(&x.changed, limit)
	slices.Sort(pages)
	pages = slices.Compact(pages)
	for done, page := range pages {
		d.mu.Lock()
		x.isChanged[page] = false
		if page*pageEntries >= x.slots { // the file has shrunk
			d.mu.Unlock()
			continue
		}
		for i := range uint32(pageBytes / sectorBytes) {
			d.encodeSector(d.scratch[i*sectorBytes:][:sectorBytes], page*pageEntries+i*sectorEntries+1)
		}
		d.mu.Unlock()
		if _, err := d.indexFile.WriteAt(d.scratch[:], int64(page)*pageBytes); err != nil {
			d.mu.Lock()
			defer d.mu.Unlock()
			x.isChanged[page], x.changed = true, append(x.changed, pages[done:]...) // for the next call
			return err
		}
		d.unsynced.Store(true)
	}
	return nil
}
