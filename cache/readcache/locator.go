package readcache

import (
	"context"
	"os"

	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/cache/vfs"
)

// The index file is ordered by slot, so it must be read whole before a line can be found. The locator file
// answers reads until then. It is a hash table of places, followed by the places that were given out since
// the table was made. It never forgets a place, and the seals decide which one has the data.
//
//	header: 0  magic and version, "ISERGRL1"
//	        8  number of pages in the table, u32
//	        12 1 if the data file is interleaved
//	        16 XXH3 of bytes 0 to 15; the rest of the page is unused
//	page:   up to 512 places without their keys, and then zeros
//	place:  0  slot, u32
//	        4  u32: bits 9 to 31 are those of the line's hash. For a packed block, bit 8 is set,
//	           bits 4 to 7 give the block of the line, and bits 0 to 3 the cell
//	        8  key, u32: the upper half of the line's hash, which chooses the page
const (
	locatorSuffix      = ".locator"
	locatorMagic       = "ISERGRL1"
	locatorHeaderBytes = 24

	placeBytes      = 8
	keyedPlaceBytes = 12
	placesPerPage   = pageBytes / placeBytes

	packedPlace = 1 << 8
	checkMask   = ^uint32(2*packedPlace - 1)
)

// place is where a line or a packed block is, or once was.
type place struct{ slot, check, key uint32 }

func placeOf(tag uint64, line, slot uint32) place {
	h := mix(tag + uint64(line))
	return place{slot: slot, check: uint32(h) & checkMask, key: uint32(h >> 32)}
}

func (x *index) placeOfSlot(s uint32) place {
	e := &x.entries[s]
	return placeOf(x.volumes[e.volume].tag, e.line, s)
}

func (x *index) placeOfCell(c uint32) place {
	e := x.packed.cell(c)
	p := placeOf(x.volumes[e.volume].tag, e.line, x.packed.packs.at(c/packCells).slot)
	p.check |= packedPlace | uint32(e.block)<<4 | c%packCells
	return p
}

func pageOf(key, pages uint32) uint32 { return uint32(uint64(key) * uint64(pages) >> 32) }

// pageOffset returns where a page of the table is. The tail follows the last page.
func pageOffset(page uint32) int64 { return (1 + int64(page)) * pageBytes }

func (p place) appendTo(b []byte) []byte { return le.AppendUint32(le.AppendUint32(b, p.slot), p.check) }

func decodePlace(b []byte) place { return place{slot: le.Uint32(b), check: le.Uint32(b[4:])} }

// locatorFile describes an open locator. Its zero value stands for none.
type locatorFile struct {
	file        vfs.File
	pages, tail uint32 // tail counts places
	interleaved bool
}

// locatorSearch finds places while the index loads. It does not change.
type locatorSearch struct {
	locatorFile
	slots  uint32 // of the data file
	recent []byte // the tail
	// These chain the places of the tail by page, newest first. They count from 1.
	newest, older []uint32
}

// openLocator prepares reads while the index loads, and reports whether it could.
func (d *Disk) openLocator(slots uint32) bool {
	f, err := d.fs.OpenFile(d.path+locatorSuffix, os.O_RDWR, 0)
	if err != nil {
		return false
	}
	search := readLocator(f, slots)
	if search == nil {
		d.removeLocator(f)
		return false
	}
	if search.interleaved {
		d.interleaved.Store(true)
	}
	d.swapLocator(search.locatorFile)
	d.search.Store(search)
	return true
}

// readLocator returns nil unless f can be the locator of a data file with so many slots.
func readLocator(f vfs.File, slots uint32) *locatorSearch {
	var header [locatorHeaderBytes]byte
	n, _ := f.ReadAt(header[:], 0)
	intact := n == len(header) && string(header[:8]) == locatorMagic && le.Uint64(header[16:]) == xxh3.Hash(header[:16])
	pages := le.Uint32(header[8:])
	size, err := f.Size()
	if !intact || err != nil || pages == 0 || size < pageOffset(pages) {
		return nil
	}
	tail := (size - pageOffset(pages)) / keyedPlaceBytes
	if tail > int64(maxTail(slots)) {
		return nil
	}
	s := &locatorSearch{
		locatorFile: locatorFile{f, pages, uint32(tail), header[12] == 1}, slots: slots,
		recent: make([]byte, tail*keyedPlaceBytes), newest: make([]uint32, pages), older: make([]uint32, tail+1),
	}
	if n, _ := f.ReadAt(s.recent, pageOffset(pages)); n < len(s.recent) {
		return nil
	}
	for i := range s.tail {
		page := pageOf(le.Uint32(s.recent[i*keyedPlaceBytes+placeBytes:]), pages)
		s.older[i+1], s.newest[page] = s.newest[page], i+1
	}
	return s
}

// find returns the places that may have data of a line, newest first. ctx is only told of waits.
func (s *locatorSearch) find(ctx context.Context, tag uint64, line uint32) (found []place) {
	want := placeOf(tag, line, 0)
	consider := func(p place) {
		if p.check&checkMask == want.check && p.slot != 0 && p.slot <= s.slots {
			found = append(found, p)
		}
	}
	page := pageOf(want.key, s.pages)
	for i := s.newest[page]; i != 0; i = s.older[i] {
		consider(decodePlace(s.recent[(i-1)*keyedPlaceBytes:]))
	}
	listed := make([]byte, pageBytes)
	if err := vfs.ReadAnnounced(ctx, s.file, listed, pageOffset(page)); err != nil {
		return found
	}
	for ; len(listed) > 0; listed = listed[placeBytes:] {
		consider(decodePlace(listed))
	}
	return found
}

// readLocated fills a piece with the sectors that match their seals in any of its places, and reports
// whether all do.
func (v *DiskVolume) readLocated(ctx context.Context, s *locatorSearch, piece *Piece) bool {
	buf := slotBuffers.Get().(*[slotBytes]byte)
	defer slotBuffers.Put(buf)
	var have [LineSectors]bool
	line, missing := piece.Sector/LineSectors, piece.end()-piece.Sector
	for _, p := range s.find(ctx, v.tag, uint32(line)) {
		from, to, at := piece.Sector, piece.end(), piece.Sector%LineSectors
		if p.check&packedPlace != 0 {
			block := line*LineSectors + uint64(p.check>>4%packCells)*blockSectors
			from, to = max(from, block), min(to, block+blockSectors)
			at = uint64(p.check%packCells)*blockSectors + from%blockSectors
		}
		if from >= to {
			continue
		}
		data, seals := buf[:(to-from)*sectorBytes], buf[lineBytes:][:(to-from)*sealBytes]
		if err := v.d.readSealed(ctx, p.slot, at, data, seals); err != nil {
			continue
		}
		for sector := from; sector < to; sector, data, seals = sector+1, data[sectorBytes:], seals[sealBytes:] {
			if have[sector%LineSectors] || le.Uint64(seals) != v.seal(piece.Version, sector, data) {
				continue
			}
			copy(piece.Data[(sector-piece.Sector)*sectorBytes:], data[:sectorBytes])
			have[sector%LineSectors] = true
			if missing--; missing == 0 {
				return true
			}
		}
	}
	return false
}
