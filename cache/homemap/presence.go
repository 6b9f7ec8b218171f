package homemap

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/bits"
	"slices"

	"github.com/isergate/isergate/cache/extent"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

const (
	chunkPages  = 1 << 15 // pages per chunk: 128 GiB of volume
	chunkWords  = chunkPages / 64
	chunkCount  = extent.MaxPages / chunkPages
	chunkRecord = 40 + chunkPages/8
)

// presence says which pages of a volume have content of their own, in the cache or in
// the store: one bit each, in chunks that exist where a bit was ever set.
type presence struct {
	chunks [][]uint64       // up to the highest that has existed; each omits trailing words that were never set
	dirty  [chunkCount]bool // differs from the store
}

func (p *presence) chunk(i uint64) []uint64 {
	if i < uint64(len(p.chunks)) {
		return p.chunks[i]
	}
	return nil
}

func (p *presence) setChunk(i uint64, c []uint64) {
	for uint64(len(p.chunks)) <= i {
		p.chunks = append(p.chunks, nil)
	}
	p.chunks[i] = c
}

// word returns the word with a page's bit, or nil if no bit is set from there to the end of its chunk.
func (p *presence) word(page uint64) *uint64 {
	if c, k := p.chunk(page/chunkPages), page%chunkPages/64; k < uint64(len(c)) {
		return &c[k]
	}
	return nil
}

func (p *presence) has(page uint64) bool {
	w := p.word(page)
	return w != nil && *w&(1<<(page%64)) != 0
}

func (p *presence) set(page uint64) {
	i := page / chunkPages
	if p.word(page) == nil {
		c := make([]uint64, 1<<bits.Len64(page%chunkPages/64))
		copy(c, p.chunk(i))
		p.setChunk(i, c)
	}
	w, bit := p.word(page), uint64(1)<<(page%64)
	if *w&bit == 0 {
		*w |= bit
		p.dirty[i] = true
	}
}

// clear clears the bits of pages [from, to) and reports how many were set.
func (p *presence) clear(from, to uint64) (cleared int) {
	for from < to {
		i := from / chunkPages
		end := min(to, (i+1)*chunkPages)
		for from < end {
			w := p.word(from)
			if w == nil {
				from = end
				break
			}
			next := min(end, (from/64+1)*64)
			mask := (^uint64(0) >> (64 - (next - from))) << (from % 64)
			if n := bits.OnesCount64(*w & mask); n > 0 {
				cleared += n
				*w &^= mask
				p.dirty[i] = true
			}
			from = next
		}
	}
	return cleared
}

func (p *presence) count() (n int) {
	for _, c := range p.chunks {
		for _, w := range c {
			n += bits.OnesCount64(w)
		}
	}
	return n
}

// next returns the first present page from page on.
func (p *presence) next(page uint64) (uint64, bool) {
	for page < extent.MaxPages {
		word := p.word(page)
		if word == nil {
			page = (page/chunkPages + 1) * chunkPages
			continue
		}
		if w := *word >> (page % 64); w != 0 {
			return page + uint64(bits.TrailingZeros64(w)), true
		}
		page = (page/64 + 1) * 64
	}
	return 0, false
}

func (p *presence) clone() *presence {
	q := new(presence)
	for i, c := range p.chunks {
		if c != nil {
			q.setChunk(uint64(i), slices.Clone(c))
		}
	}
	return q
}

func (c *presence) empty(i int) bool {
	return !slices.ContainsFunc(c.chunk(uint64(i)), func(w uint64) bool { return w != 0 })
}

// An encoded chunk, little-endian: magic "IGXB", version 1 (2), 0 (2), volume (16),
// number (8), CRC32C of all other bytes (4), 0 (4), then one bit per page, that of the
// lowest page in the lowest bit of the first byte.
const chunkMagic, chunkVersion = 0x42584749, 1

func (p *presence) appendChunk(dst []byte, volume [16]byte, i int) []byte {
	at := len(dst)
	dst = slices.Grow(dst, chunkRecord)
	le := binary.LittleEndian
	dst = le.AppendUint32(dst, chunkMagic)
	dst = le.AppendUint16(dst, chunkVersion)
	dst = le.AppendUint16(dst, 0)
	dst = append(dst, volume[:]...)
	dst = le.AppendUint64(dst, uint64(i))
	dst = le.AppendUint64(dst, 0)
	for _, w := range p.chunks[i] {
		dst = le.AppendUint64(dst, w)
	}
	dst = append(dst, make([]byte, at+chunkRecord-len(dst))...)
	le.PutUint32(dst[at+32:], chunkCRC(dst[at:]))
	return dst
}

func chunkCRC(rec []byte) uint32 {
	crc := crc32.Checksum(rec[:32], castagnoli)
	return crc32.Update(crc, castagnoli, rec[36:])
}

func (p *presence) decodeChunk(rec []byte, volume [16]byte, i uint64) error {
	le := binary.LittleEndian
	switch {
	case i >= chunkCount || len(rec) != chunkRecord || le.Uint32(rec) != chunkMagic:
		return fmt.Errorf("%w: presence record %d of %d bytes", ErrDamaged, i, len(rec))
	case le.Uint16(rec[4:]) != chunkVersion:
		return fmt.Errorf("%w: presence record has unknown version %d", ErrDamaged, le.Uint16(rec[4:]))
	case le.Uint32(rec[32:]) != chunkCRC(rec):
		return fmt.Errorf("%w: checksum of presence record %d", ErrDamaged, i)
	case [16]byte(rec[8:24]) != volume || le.Uint64(rec[24:]) != i:
		return fmt.Errorf("%w: presence record %d is another one", ErrDamaged, i)
	}
	c := make([]uint64, (len(bytes.TrimRight(rec[40:], "\x00"))+7)/8)
	for k := range c {
		c[k] = le.Uint64(rec[40+8*k:])
	}
	p.setChunk(i, c)
	return nil
}

// digest identifies the whole: the number of records and the sum of their checksums.
type digest struct {
	records uint32
	sum     uint64
}

func (d *digest) add(rec []byte) {
	d.records++
	d.sum += uint64(crc32.Checksum(rec, castagnoli))
}
