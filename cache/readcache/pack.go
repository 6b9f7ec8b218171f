package readcache

import (
	"iter"
	"math"
	"math/bits"
	"slices"
)

// When a line with few hot blocks is evicted, those blocks move to a pack: a slot whose 16 cells hold
// blocks of any lines. Packs are in the protected list, and compete with lines for the same slots.
const (
	packCells       = LineSectors / blockSectors
	maxPackedBlocks = 4              // of one evicted line
	packVolume      = math.MaxUint32 // entry.volume of a pack; entry.line is its number
	memoryPerCell   = 48             // limits the packs' index to about half of Options.MemoryBytes
	ghostWays       = 8
)

// packIndex finds packed blocks. A block is in a cell or in its line's slot, never in both. Cell c is
// in pack c/packCells. Packs count from 1, so 0 is no cell.
type packIndex struct {
	limit uint32 // of packs

	// These are empty until they are needed.
	packs   packList
	buckets []uint32            // first cell of each hash chain; a line's cells share a chain
	ghosts  [][ghostWays]uint16 // fingerprints of blocks that were read and evicted, newest first

	unused  []uint32 // packs without a slot
	open    []uint32 // packs that may have a free cell
	changed []uint32 // packs that need saving
	hand    uint32   // the pack that was last aged because the limit is reached
}

// packList grows in chunks, because one slice would be copied whole with the lock held.
type packList struct {
	chunks [][]pack
	len    uint32
}

const chunkPacks = 4096

func (l *packList) at(n uint32) *pack { return &l.chunks[n/chunkPacks][n%chunkPacks] }

func (l *packList) grow() {
	if l.len%chunkPacks == 0 {
		l.chunks = append(l.chunks, nil)
	}
	last := &l.chunks[l.len/chunkPacks]
	*last = append(*last, pack{})
	l.len++
}

type pack struct {
	slot              uint32
	used              uint16 // cells
	isOpen, isChanged bool
	cells             [packCells]cell
}

type cell struct {
	volume, line uint32
	chain        uint32
	block        uint8
	reuse        uint8 // rounds of eviction that it survives without a read
}

// eachBit yields the positions of the bits that are set.
func eachBit(mask uint16) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		for rest := mask; rest != 0 && yield(uint32(bits.TrailingZeros16(rest))); {
			rest &= rest - 1
		}
	}
}

func (p *packIndex) cell(c uint32) *cell { return &p.packs.at(c / packCells).cells[c%packCells] }

// locate returns the slot of a cell, and where a sector of its block is in that slot.
func (p *packIndex) locate(c uint32, sector uint64) (slot uint32, at uint64) {
	return p.packs.at(c / packCells).slot, uint64(c%packCells)*blockSectors + sector%blockSectors
}

func (p *packIndex) bucket(volume, line uint32) *uint32 {
	return &p.buckets[mix(uint64(volume)<<32|uint64(line))%uint64(len(p.buckets))]
}

// find returns which of the wanted blocks of a line are packed, and their cells by block.
func (p *packIndex) find(v *DiskVolume, line uint64, wanted uint16) (found uint16, cells [packCells]uint32) {
	if v.packed.Load() == 0 || p.buckets == nil {
		return 0, cells
	}
	for c := *p.bucket(v.number, uint32(line)); c != 0; c = p.cell(c).chain {
		if e := p.cell(c); e.volume == v.number && e.line == uint32(line) && wanted>>e.block&1 != 0 {
			found, cells[e.block] = found|1<<e.block, c
		}
	}
	return found, cells
}

// remember notes that a block was read, and reports whether that was already known.
func (p *packIndex) remember(volume, line, block uint32) (known bool) {
	if p.ghosts == nil {
		p.ghosts = make([][ghostWays]uint16, (p.limit+1)*packCells/ghostWays)
	}
	h := mix(mix(uint64(volume)<<32|uint64(line)) + uint64(block))
	set, fingerprint := p.ghosts[(h>>16)%uint64(len(p.ghosts))][:], max(uint16(h), 1)
	if known = slices.Contains(set, fingerprint); !known {
		copy(set[1:], set)
		set[0] = fingerprint
	}
	return known
}

// hotBlocks returns the blocks that are worth keeping of a line that is being evicted. At its first
// eviction a block is only remembered, so a random scan packs nothing.
func (p *packIndex) hotBlocks(e *entry) (hot uint16) {
	read := e.read & e.blocks
	if e.list == listWarm || bits.OnesCount16(read) > maxPackedBlocks {
		return 0
	}
	for block := range eachBit(read) {
		if p.remember(e.volume, e.line, block) {
			hot |= 1 << block
		}
	}
	return hot
}

// add appends a pack without a slot, and returns its number.
func (p *packIndex) add() uint32 {
	if p.buckets == nil {
		p.buckets = make([]uint32, p.limit*packCells)
		p.packs.grow() // there is no pack 0
	}
	p.packs.grow()
	return p.packs.len - 1
}

func (p *packIndex) markChanged(n uint32) {
	if k := p.packs.at(n); !k.isChanged {
		k.isChanged, p.changed = true, append(p.changed, n)
	}
}

func (p *packIndex) markOpen(n uint32) {
	if k := p.packs.at(n); !k.isOpen {
		k.isOpen, p.open = true, append(p.open, n)
	}
}

// freeCell returns a free cell of a pack that has a slot, or 0.
func (p *packIndex) freeCell() uint32 {
	for ; len(p.open) > 0; p.open = p.open[:len(p.open)-1] {
		n := p.open[len(p.open)-1]
		k := p.packs.at(n)
		if k.slot != 0 && k.used != math.MaxUint16 {
			return n*packCells + uint32(bits.TrailingZeros16(^k.used))
		}
		k.isOpen = false
	}
	return 0
}

// takeCell returns a cell for fillCell, or 0. It may turn a free slot into a pack.
func (x *index) takeCell() uint32 {
	p := &x.packed
	if p.freeCell() == 0 && len(p.unused) == 0 {
		if p.packs.len <= p.limit {
			p.unused = append(p.unused, p.add())
		} else {
			p.hand = p.hand%p.limit + 1
			x.agePack(p.hand)
		}
	}
	if last := len(p.unused) - 1; p.freeCell() == 0 && last >= 0 && x.lists[listFree].n > 0 {
		x.assignPack(x.lists[listFree].oldest, p.unused[last])
		p.unused = p.unused[:last]
	}
	return p.freeCell()
}

// assignPack gives the free slot s to pack n. The caller then fills a cell.
func (x *index) assignPack(s, n uint32) {
	x.entries[s].volume, x.entries[s].line, x.packed.packs.at(n).slot = packVolume, n, s
	x.move(s, listProtected)
	x.packed.markOpen(n)
}

func (x *index) fillCell(c uint32, v *DiskVolume, line, block uint32) {
	p := &x.packed
	first := p.bucket(v.number, line)
	*p.cell(c), *first = cell{volume: v.number, line: line, chain: *first, block: uint8(block), reuse: 1}, c
	p.packs.at(c / packCells).used |= 1 << (c % packCells)
	p.markChanged(c / packCells)
	v.packed.Add(1)
	if x.loaded {
		x.placed = append(x.placed, x.placeOfCell(c))
	}
}

// clearCell frees a cell, and with the last one its pack's slot.
func (x *index) clearCell(c uint32) {
	p, n := &x.packed, c/packCells
	e, k := p.cell(c), p.packs.at(n)
	link := p.bucket(e.volume, e.line)
	for *link != c {
		link = &p.cell(*link).chain
	}
	*link = e.chain
	x.volumes[e.volume].packed.Add(-1)
	p.markChanged(n)
	p.markOpen(n)
	if k.used &^= 1 << (c % packCells); k.used == 0 {
		x.move(k.slot, listFree)
		k.slot, p.unused = 0, append(p.unused, n)
	}
}

// agePack frees the cells of a pack that have not been read lately.
func (x *index) agePack(n uint32) {
	k := x.packed.packs.at(n)
	for i := range eachBit(k.used) {
		if k.cells[i].reuse > 0 {
			k.cells[i].reuse--
		} else {
			x.clearCell(n*packCells + i)
		}
	}
}

// clearSlot frees a slot, whatever it holds.
func (x *index) clearSlot(s uint32) {
	switch e := &x.entries[s]; {
	case e.list == listFree:
	case e.volume == packVolume:
		for i := range eachBit(x.packed.packs.at(e.line).used) {
			x.clearCell(e.line*packCells + i)
		}
	default:
		x.setBlocks(s, 0)
	}
}
