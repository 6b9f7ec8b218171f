package readcache

import (
	"encoding/binary"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/internal/fair"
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

// decodeSector loads entries into free slots, which hashLoaded must then complete. It ignores a damaged
// sector or an unknown version. holders caches the volumes by tag.
func (d *Disk) decodeSector(sector []byte, first uint32, holders map[uint64]*DiskVolume) {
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
	for s := first; s < first+sectorEntries && s <= x.slots; s++ {
		record := sector[(s-first)*recordBytes:]
		tag, blocks := le.Uint64(record), le.Uint16(record[12:])
		if blocks == 0 {
			continue
		}
		if v == nil || v.tag != tag {
			v = holders[tag]
		}
		if v == nil {
			v = d.holderLocked(tag)
			holders[tag] = v
		}
		x.entries[s].volume, x.entries[s].line = v.number, le.Uint32(record[8:])
		x.move(s, listProbation+record[14]&1)
		x.setBlocks(s, blocks)
	}
}

// hashLoaded enters the lines of the last slots, from first on, in their hash chains. Loading is bound by
// memory latency, and a short loop lets the processor overlap the waits.
//
// A line is listed twice if it moved and a crash preserved both entries. To save a search for each line,
// the ghosts, which are unused until the first eviction, serve as a Bloom filter for each chain.
func (x *index) hashLoaded(first uint32) {
	var suspects []uint32
	for s := first; s <= x.slots; s++ {
		e := &x.entries[s]
		if e.blocks == 0 {
			continue
		}
		at, h := x.hash(e.volume, e.line)
		marks := uint32(1)<<(h>>1&31) | 1<<(h>>6&31) | 1<<(h>>11&31)
		if x.ghosts[at]&marks == marks {
			suspects = append(suspects, s)
		}
		x.ghosts[at] |= marks
		e.chain, x.buckets[at] = x.buckets[at], s
	}
	for _, s := range suspects {
		e := &x.entries[s]
		other := e.chain
		for other != 0 && (x.entries[other].line != e.line || x.entries[other].volume != e.volume) {
			other = x.entries[other].chain
		}
		if other != 0 {
			x.setBlocks(s, 0)
		}
	}
}

// loadIndex reads the index file, and gives the index so many slots. Those whose entries cannot be read
// stay free.
func (d *Disk) loadIndex(slots uint32) {
	const stepPages = scanStep / pageEntries
	x, buf := &d.index, make([]byte, stepPages*pageBytes)
	var y fair.Yielder
	for first := uint32(0); first < slots; first += stepPages * pageEntries {
		n, _ := d.indexFile.ReadAt(buf, int64(first/pageEntries)*pageBytes)
		d.mu.Lock()
		changed, holders := len(x.changed), map[uint64]*DiskVolume{}
		x.grow(min(first+stepPages*pageEntries, slots))
		for i := range uint32(n / sectorBytes) {
			d.decodeSector(buf[i*sectorBytes:][:sectorBytes], first+i*sectorEntries+1, holders)
		}
		x.hashLoaded(first + 1)
		for _, page := range x.changed[changed:] {
			x.isChanged[page] = false
		}
		x.changed = x.changed[:changed]
		d.mu.Unlock()
		y.Step()
	}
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
