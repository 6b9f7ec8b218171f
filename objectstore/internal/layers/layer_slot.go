package layers

import (
	"sync"

	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// A slot is a part in the form in which a node keeps it: blocks that can be read and checked alone.
// Each block ends with its XXH3, seeded with the part's hash and the block's offset in the slot.
//
// The slot of a usage part is one block. That of a map part is a table, then one block per group of
// entries. The table has each group's end in the volume (8) and in the slot (4). A group has the
// decoder's state at the start of each run of entries, and then the entries as they are in the part.
const (
	GroupEntries = 256
	runEntries   = 32

	tableRowBytes = 12
	runStateBytes = 48
	blockSumBytes = 8
)

func ceilDiv(n, by int) int { return (n + by - 1) / by }

func (p *LayerPart) groups() int     { return ceilDiv(int(p.Entries), p.scale.groupEntries()) }
func (p *LayerPart) tableBytes() int { return p.groups()*tableRowBytes + blockSumBytes }

func (p *LayerPart) slotBytes() int {
	n := int(p.Bytes) - format.EnvelopeBytes
	if p.IsUsage {
		return n + blockSumBytes
	}
	return n + p.tableBytes() + p.groups()*blockSumBytes + ceilDiv(int(p.Entries), p.scale.runEntries())*runStateBytes
}

func (p *LayerPart) blockSum(content []byte, at int) uint64 {
	return xxh3.HashSeed(content, le.Uint64(p.Sum[:])+uint64(at))
}

func (p *LayerPart) blockIntact(block []byte, at int) bool {
	n := len(block) - blockSumBytes
	return le.Uint64(block[n:]) == p.blockSum(block[:n], at)
}

// groupSpan returns where in the slot a group lies.
func (p *LayerPart) groupSpan(table []byte, group int) (from, to int) {
	if from = p.tableBytes(); group > 0 {
		from = int(le.Uint32(table[group*tableRowBytes-4:]))
	}
	return from, int(le.Uint32(table[group*tableRowBytes+8:]))
}

// eachBlock reports whether visit returns true for all blocks of a slot. The table comes first.
func (p *LayerPart) eachBlock(slot []byte, visit func(block []byte, at int) bool) bool {
	if p.IsUsage {
		return visit(slot, 0)
	}
	ok := visit(slot[:p.tableBytes()], 0)
	for g := 0; ok && g < p.groups(); g++ {
		from, to := p.groupSpan(slot, g)
		ok = visit(slot[from:to], from)
	}
	return ok
}

// newSlot checks the object of a part of m, and returns its slot.
func (p *LayerPart) newSlot(m *Manifest, body []byte) ([]byte, error) {
	if len(body) != int(p.Bytes) || p.Entries == 0 || p.Entries > p.Bytes {
		return nil, request.Corruptf("%s does not have the length that its head states", p.ref().Key())
	}
	body, slot := body[format.EnvelopeBytes:], make([]byte, 0, p.slotBytes())
	if p.IsUsage {
		return le.AppendUint64(append(slot, body...), p.blockSum(body, 0)), nil
	}
	table, slot := slot, slot[:p.tableBytes()]
	d, ref := format.EntryDecoder{Cursor: format.Cursor{Bytes: body}}, p.ref()
	var e Entry
	for left := int(p.Entries); left > 0; left -= p.scale.groupEntries() {
		at, first := len(slot), d.At
		for i := range min(left, p.scale.groupEntries()) {
			if i%p.scale.runEntries() == 0 {
				slot = appendDecoderState(&d, slot, first)
			}
			if err := d.ReadChecked(m, ref, &e); err != nil {
				return nil, err
			}
		}
		slot = append(slot, body[first:d.At]...)
		slot = le.AppendUint64(slot, p.blockSum(slot[at:], at))
		table = le.AppendUint32(le.AppendUint64(table, d.End), uint32(len(slot)))
	}
	if d.End != p.End {
		return nil, request.Corruptf("%s ends at %d instead of %d", ref.Key(), d.End, p.End)
	}
	le.PutUint64(slot[len(table):], p.blockSum(table, 0))
	return slot, d.Finish(ref)
}

// appendDecoderState encodes the state of d within a group whose entries begin at byte first.
func appendDecoderState(d *format.EntryDecoder, b []byte, first int) []byte {
	for _, v := range [...]uint64{d.End, d.Length, d.LSN, d.Next.Epoch, d.Next.Seq} {
		b = le.AppendUint64(b, v)
	}
	return le.AppendUint16(le.AppendUint16(le.AppendUint32(b, d.Next.Sector), d.Next.HeaderBlocks), uint16(d.At-first))
}

func decoderAt(state, entries []byte) format.EntryDecoder {
	return format.EntryDecoder{
		Cursor: format.Cursor{Bytes: entries, At: int(le.Uint16(state[46:]))},
		End:    le.Uint64(state), Length: le.Uint64(state[8:]), LSN: le.Uint64(state[16:]),
		Next: format.Location{Epoch: le.Uint64(state[24:]), Seq: le.Uint64(state[32:]), Sector: le.Uint32(state[40:]), HeaderBlocks: le.Uint16(state[44:])},
	}
}

// blockName identifies a block by the hash of its part and its offset in the slot.
type blockName struct{ high, low, at uint64 }

func (p *LayerPart) blockName(at int) blockName {
	return blockName{le.Uint64(p.Sum[:]), le.Uint64(p.Sum[8:]), uint64(at)}
}

// blockCache keeps blocks in memory. It evicts at random, so a hit changes nothing and takes no lock.
type blockCache struct {
	limit  int64
	blocks sync.Map // of blockName to []byte; changed under mu

	mu    sync.Mutex
	names []blockName
	bytes int64
	drawn uint64
}

// blockOverhead is the memory of a cached block beside its bytes.
const blockOverhead = 192

func (c *blockCache) get(name blockName) []byte {
	found, _ := c.blocks.Load(name)
	block, _ := found.([]byte)
	return block
}

func (c *blockCache) add(name blockName, block []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.get(name) != nil {
		return
	}
	for c.bytes += int64(cap(block)) + blockOverhead; c.bytes > c.limit && len(c.names) > 0; c.drawn++ {
		i, last := mix(c.drawn)%uint64(len(c.names)), len(c.names)-1
		c.bytes -= int64(cap(c.get(c.names[i]))) + blockOverhead
		c.blocks.Delete(c.names[i])
		c.names[i], c.names = c.names[last], c.names[:last]
	}
	c.blocks.Store(name, block)
	c.names = append(c.names, name)
}
