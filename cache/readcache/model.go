package readcache

import "math/bits"

// A Disk estimates what other sizes would achieve by miniature simulation. A hash selects one line
// in n. Its reads and writes also go to indexes that have an nth of the slots, and no data.

// modelSlots is the least size of the model of the present disk, unless the disk itself is smaller.
const modelSlots = 1024

// ModelMisses is the bytes that reads would have missed on a Disk of half, once, twice and four
// times the size.
type ModelMisses [4]int64

// HitRatios estimates the hit ratio at each size, given the bytes that really hit and missed in the
// same period. The models only scale these, because they know neither read-ahead nor other tiers.
func (m ModelMisses) HitRatios(hit, missed int64) (ratios [4]float64) {
	total := float64(max(1, hit+missed))
	ratio, present := float64(hit)/total, float64(m[1])
	ratios = [4]float64{ratio, ratio, ratio, ratio}
	if m[0] > m[1] && present < total {
		ratios[0] *= max(0, total-float64(m[0])) / (total - present)
	}
	for i := 2; i < len(m) && present > 0; i++ {
		ratios[i] = max(ratios[i-1], 1-(1-ratio)*float64(m[i])/present)
	}
	return ratios
}

// models is guarded by Disk.mu.
type models struct {
	sizes  []model // nil until a line is sampled
	pinned int64   // Disk.pinned when they were made
	misses ModelMisses
}

// ModelMisses returns the totals since the disk was opened.
func (d *Disk) ModelMisses() ModelMisses {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.models.misses
}

// sampleShift is the binary logarithm of n.
func (d *Disk) sampleShift() int { return bits.Len32(d.maxSlots / (2 * modelSlots)) }

// ModelWrite tells the models that n sectors were written, in whichever tier they are kept.
func (v *DiskVolume) ModelWrite(start, n uint64) {
	for end := start + n; start < end; start += LineSectors - start%LineSectors {
		v.sample(start, end, Written)
	}
}

// sample models an access to the first line of the sectors [from, to). Most lines cost one hash.
// The source is Written, Fetched for a read, or markedScanned.
func (v *DiskVolume) sample(from, to uint64, source Source) {
	d, line := v.d, from/LineSectors
	hash, shift := mix(v.tag+line), d.sampleShift()
	if hash&(1<<shift-1) != 0 {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if v.pinned > 0 || !d.Up() {
		return
	}
	m := &d.models
	if m.sizes == nil || m.pinned != d.pinned {
		m.sizes, m.pinned = make([]model, len(m.misses)), d.pinned
		for i := range m.sizes {
			slots := max(1, (int64(d.maxSlots)<<i/2-d.pinned)>>shift)
			packs := min(slots, max(1, d.c.o.MemoryBytes/memoryPerCell/packCells>>shift))
			m.sizes[i].reset(uint32(slots), uint32(packs))
		}
	}
	key, blocks, packing := uint32(hash>>32), overlapMask(line, from, to), d.packing.Load()
	read := blockMask(line, from, to)
	if source == markedScanned {
		read = 0
	}
	for i := range m.sizes {
		if x := &m.sizes[i]; source == Written {
			x.store(key, blocks, Written, packing)
		} else if !x.read(key, blocks, read) {
			m.misses[i] += int64(to-from) * sectorBytes << shift
			x.store(key, 1<<packCells-1, source, packing).read |= read
		}
	}
}

// model is an index with one volume, whose line numbers are hashes.
type model struct{ index }

func (x *model) reset(slots, packs uint32) {
	n := slots + 1
	x.index = index{
		entries: make([]entry, n), buckets: make([]uint32, n), ghosts: make([]uint32, n), isChanged: make([]bool, n/pageEntries+1),
		volumes: []*DiskVolume{{}}, packed: packIndex{limit: packs},
	}
	x.grow(slots)
}

// read corresponds to DiskVolume.locate, and reports a hit.
func (x *model) read(line uint32, wanted, touched uint16) bool {
	if s := x.find(0, line); x.entries[s].blocks&wanted != 0 {
		x.touch(s, touched)
		wanted &^= x.entries[s].blocks
	}
	packed, cells := x.packed.find(x.volumes[0], uint64(line), wanted)
	for block := range eachBit(packed) {
		x.packed.cell(cells[block]).reuse = maxFreq
	}
	return packed == wanted
}

// store corresponds to Disk.place. It returns nil for a single block that stays in its pack.
func (x *model) store(line uint32, blocks uint16, source Source, packing bool) *entry {
	v := x.volumes[0]
	if packed, _ := x.packed.find(v, uint64(line), blocks); packed != 0 && bits.OnesCount16(blocks) == 1 {
		return nil
	}
	s := x.find(0, line)
	if s == 0 {
		x.makeRoom(packing)
		s = x.admit(v, line, source)
	}
	x.addBlocks(s, blocks, source)
	return &x.entries[s]
}

func (x *model) makeRoom(packing bool) {
	for s := x.victim(newcomer{}); s != 0; s = x.victim(newcomer{}) {
		e := x.entries[s]
		if x.evict(s); e.volume == packVolume || !packing {
			continue
		}
		for block := range eachBit(x.packed.hotBlocks(&e)) {
			if c := x.takeCell(); c != 0 {
				x.fillCell(c, x.volumes[0], e.line, block)
			}
		}
	}
}
