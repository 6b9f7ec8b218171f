package volumelog

import (
	"encoding/binary"
	"math"
)

// The encoding of format 3 parts. doc.go draws it.
const (
	magicRange = "ISERGMAP"
	magicUsage = "ISERGUSE"

	// The first byte of an entry holds its kind and says which fields follow.
	entryKindMask  = 3
	entryHasGap    = 1 << 2
	entryHasLength = 1 << 3
	entryHasEpoch  = 1 << 4
	entryHasSeq    = 1 << 5
	entryHasHeader = 1 << 6
	entryHasSector = 1 << 7
)

// sealEnvelope fills in the first envelopeBytes of b.
func sealEnvelope(b []byte, magic string, format uint32) []byte {
	copy(b, magic)
	le.PutUint32(b[8:], format)
	le.PutUint32(b[12:], uint32(len(b)))
	seal(b)
	return b
}

func encodeRange(entries []Entry) []byte {
	b := make([]byte, envelopeBytes, envelopeBytes+12*len(entries))
	var end, length, lsn uint64
	var next Location // where the previous entry's data ends
	for i := range entries {
		e, flags := &entries[i], len(b)
		b = binary.AppendVarint(append(b, byte(e.Kind)), int64(e.LSN-lsn))
		optional := func(flag byte, present bool, value uint64) {
			if present {
				b[flags] |= flag
				b = binary.AppendUvarint(b, value)
			}
		}
		optional(entryHasGap, e.Offset != end, (e.Offset-end)/sector)
		optional(entryHasLength, e.Length != length, e.Length/sector)
		end, length, lsn = e.Offset+e.Length, e.Length, e.LSN
		if e.Kind == ExtentZero {
			continue
		}
		l := e.Location
		optional(entryHasEpoch, l.Epoch != next.Epoch, l.Epoch)
		optional(entryHasSeq, l.Seq != next.Seq, zigzag(l.Seq-next.Seq))
		optional(entryHasHeader, l.HeaderBlocks != next.HeaderBlocks, uint64(l.HeaderBlocks^next.HeaderBlocks))
		optional(entryHasSector, l.Sector != next.Sector, uint64(l.Sector))
		if e.Kind == ExtentSame {
			b = binary.AppendUvarint(b, uint64(e.BlockLength/sector))
		}
		next = l.Add(payloadBytes(e.Kind, e.Length, e.BlockLength))
	}
	return sealEnvelope(b, magicRange, Format3)
}

// entryDecoder reads the entries of a map part, each of which depends on the one before.
type entryDecoder struct {
	cursor
	end, length, lsn uint64
	next             Location
}

func (d *entryDecoder) read(e *Entry) {
	flags := d.byte()
	d.lsn += d.difference()
	if flags&entryHasGap != 0 {
		d.end += d.uvarint(MaxSize/sector) * sector
	}
	if flags&entryHasLength != 0 {
		d.length = d.uvarint(MaxSize/sector) * sector
	}
	e.Kind, e.LSN, e.Offset, e.Length, e.BlockLength, e.Location = ExtentKind(flags&entryKindMask), d.lsn, d.end, d.length, 0, Location{}
	if d.end += d.length; e.Kind != ExtentZero {
		e.Location = d.location(flags, d.next)
		if e.Kind == ExtentSame {
			e.BlockLength = uint32(d.uvarint(MaxSameBlock/sector)) * sector
		}
		d.next = e.Location.Add(payloadBytes(e.Kind, e.Length, e.BlockLength))
	}
}

// readChecked is read for a part p of m that comes from the bucket.
func (d *entryDecoder) readChecked(m *Manifest, p *PartRef, e *Entry) error {
	if d.read(e); d.bad || d.end > p.End {
		return corruptf("%s: the entry before byte %d is invalid", p.Key(), d.at)
	}
	if err := m.validateEntry(e, p.Start); err != nil {
		return corruptf("%s: %v", p.Key(), err)
	}
	return nil
}

// decodeRange yields the entries of the part p of m, given the bytes after its envelope.
func decodeRange(m *Manifest, p *PartRef, b []byte, yield func(Entry) error) error {
	d := entryDecoder{cursor: cursor{b: b}}
	var e Entry
	for range p.Entries {
		if err := d.readChecked(m, p, &e); err != nil {
			return err
		}
		if err := yield(e); err != nil {
			return err
		}
	}
	return d.finish(p)
}

// encodeUsage encodes the live bytes of objects, which are in log order.
func encodeUsage(objects []objectUse) []byte {
	b := make([]byte, envelopeBytes)
	var last Position
	for _, o := range objects {
		b = binary.AppendUvarint(b, zigzag(o.Epoch-last.Epoch))
		b = binary.AppendUvarint(b, zigzag(o.Seq-last.Seq))
		b = binary.AppendUvarint(b, o.bytes/sector)
		last = o.Position
	}
	return sealEnvelope(b, magicUsage, Format3)
}

func zigzag(difference uint64) uint64 { return difference<<1 ^ uint64(int64(difference)>>63) }

// cursor reads the fields of a part. Its error is sticky.
type cursor struct {
	b   []byte
	at  int
	bad bool
}

func (c *cursor) byte() byte {
	if c.at == len(c.b) {
		c.bad = true
		return 0
	}
	c.at++
	return c.b[c.at-1]
}

func (c *cursor) uvarint(limit uint64) uint64 {
	v, n := binary.Uvarint(c.b[c.at:])
	if n <= 0 || v > limit {
		c.bad = true
		return 0
	}
	c.at += n
	return v
}

func (c *cursor) difference() uint64 {
	v := c.uvarint(math.MaxUint64)
	return v>>1 ^ -(v & 1)
}

// objectUse reads the usage entry that follows that of last.
func (c *cursor) objectUse(last Position) objectUse {
	return objectUse{Position{last.Epoch + c.difference(), last.Seq + c.difference()}, c.uvarint(MaxSize/sector) * sector}
}

// location reads the fields in which a location differs from l.
func (c *cursor) location(flags byte, l Location) Location {
	if flags&entryHasEpoch != 0 {
		l.Epoch = c.uvarint(math.MaxUint64)
	}
	if flags&entryHasSeq != 0 {
		l.Seq += c.difference()
	}
	if flags&entryHasHeader != 0 {
		l.HeaderBlocks ^= uint16(c.uvarint(math.MaxUint16))
	}
	if flags&entryHasSector != 0 {
		l.Sector = uint32(c.uvarint(math.MaxUint32))
	}
	return l
}

func (c *cursor) finish(p *PartRef) error {
	if c.at != len(c.b) {
		return corruptf("%s has %d bytes after its entries", p.Key(), len(c.b)-c.at)
	}
	return nil
}
