package format

import (
	"encoding/binary"
	"math"

	"github.com/isergate/isergate/objectstore/internal/request"
)

// The encoding of format 3 parts. volumelog/doc.go draws it.
const (
	MagicRange = "ISERGMAP"
	MagicUsage = "ISERGUSE"

	// The first byte of an entry holds its kind and says which fields follow.
	entryKindMask  = 3
	entryHasGap    = 1 << 2
	entryHasLength = 1 << 3
	entryHasEpoch  = 1 << 4
	entryHasSeq    = 1 << 5
	entryHasHeader = 1 << 6
	entryHasSector = 1 << 7
)

// SealEnvelope fills in the first EnvelopeBytes of b.
func SealEnvelope(b []byte, magic string, format uint32) []byte {
	copy(b, magic)
	le.PutUint32(b[8:], format)
	le.PutUint32(b[12:], uint32(len(b)))
	Seal(b)
	return b
}

func EncodeRange(entries []Entry) []byte {
	b := make([]byte, EnvelopeBytes, EnvelopeBytes+12*len(entries))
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
		optional(entryHasGap, e.Offset != end, (e.Offset-end)/Sector)
		optional(entryHasLength, e.Length != length, e.Length/Sector)
		end, length, lsn = e.Offset+e.Length, e.Length, e.LSN
		if e.Kind == ExtentZero {
			continue
		}
		l := e.Location
		optional(entryHasEpoch, l.Epoch != next.Epoch, l.Epoch)
		optional(entryHasSeq, l.Seq != next.Seq, Zigzag(l.Seq-next.Seq))
		optional(entryHasHeader, l.HeaderBlocks != next.HeaderBlocks, uint64(l.HeaderBlocks^next.HeaderBlocks))
		optional(entryHasSector, l.Sector != next.Sector, uint64(l.Sector))
		if e.Kind == ExtentSame {
			b = binary.AppendUvarint(b, uint64(e.BlockLength/Sector))
		}
		next = l.Add(PayloadBytes(e.Kind, e.Length, e.BlockLength))
	}
	return SealEnvelope(b, MagicRange, Format3)
}

// EntryDecoder reads the entries of a map part, each of which depends on the one before.
type EntryDecoder struct {
	Cursor
	End, Length, LSN uint64
	Next             Location
}

func (d *EntryDecoder) Read(e *Entry) {
	flags := d.byte()
	d.LSN += d.Difference()
	if flags&entryHasGap != 0 {
		d.End += d.Uvarint(MaxSize/Sector) * Sector
	}
	if flags&entryHasLength != 0 {
		d.Length = d.Uvarint(MaxSize/Sector) * Sector
	}
	e.Kind, e.LSN, e.Offset, e.Length, e.BlockLength, e.Location = ExtentKind(flags&entryKindMask), d.LSN, d.End, d.Length, 0, Location{}
	if d.End += d.Length; e.Kind != ExtentZero {
		e.Location = d.location(flags, d.Next)
		if e.Kind == ExtentSame {
			e.BlockLength = uint32(d.Uvarint(MaxSameBlock/Sector)) * Sector
		}
		d.Next = e.Location.Add(PayloadBytes(e.Kind, e.Length, e.BlockLength))
	}
}

// ReadChecked is read for a part p of m that comes from the bucket.
func (d *EntryDecoder) ReadChecked(m *Manifest, p *PartRef, e *Entry) error {
	if d.Read(e); d.Bad || d.End > p.End {
		return request.Corruptf("%s: the entry before byte %d is invalid", p.Key(), d.At)
	}
	if err := ValidateEntry(m, e, p.Start); err != nil {
		return request.Corruptf("%s: %v", p.Key(), err)
	}
	return nil
}

// DecodeRange yields the entries of the part p of m, given the bytes after its envelope.
func DecodeRange(m *Manifest, p *PartRef, b []byte, yield func(Entry) error) error {
	d := EntryDecoder{Cursor: Cursor{Bytes: b}}
	var e Entry
	for range p.Entries {
		if err := d.ReadChecked(m, p, &e); err != nil {
			return err
		}
		if err := yield(e); err != nil {
			return err
		}
	}
	return d.Finish(p)
}

// EncodeUsage encodes the live bytes of objects, which are in log order.
func EncodeUsage(objects []ObjectUse) []byte {
	b := make([]byte, EnvelopeBytes)
	var last Position
	for _, o := range objects {
		b = binary.AppendUvarint(b, Zigzag(o.Epoch-last.Epoch))
		b = binary.AppendUvarint(b, Zigzag(o.Seq-last.Seq))
		b = binary.AppendUvarint(b, o.Bytes/Sector)
		last = o.Position
	}
	return SealEnvelope(b, MagicUsage, Format3)
}

func Zigzag(difference uint64) uint64 { return difference<<1 ^ uint64(int64(difference)>>63) }

// Cursor reads the fields of a part. Its error is sticky.
type Cursor struct {
	Bytes []byte
	At    int
	Bad   bool
}

func (c *Cursor) byte() byte {
	if c.At == len(c.Bytes) {
		c.Bad = true
		return 0
	}
	c.At++
	return c.Bytes[c.At-1]
}

func (c *Cursor) Uvarint(limit uint64) uint64 {
	v, n := binary.Uvarint(c.Bytes[c.At:])
	if n <= 0 || v > limit {
		c.Bad = true
		return 0
	}
	c.At += n
	return v
}

func (c *Cursor) Difference() uint64 {
	v := c.Uvarint(math.MaxUint64)
	return v>>1 ^ -(v & 1)
}

// ObjectUse reads the usage entry that follows that of last.
func (c *Cursor) ObjectUse(last Position) ObjectUse {
	return ObjectUse{Position{last.Epoch + c.Difference(), last.Seq + c.Difference()}, c.Uvarint(MaxSize/Sector) * Sector}
}

// location reads the fields in which a location differs from l.
func (c *Cursor) location(flags byte, l Location) Location {
	if flags&entryHasEpoch != 0 {
		l.Epoch = c.Uvarint(math.MaxUint64)
	}
	if flags&entryHasSeq != 0 {
		l.Seq += c.Difference()
	}
	if flags&entryHasHeader != 0 {
		l.HeaderBlocks ^= uint16(c.Uvarint(math.MaxUint16))
	}
	if flags&entryHasSector != 0 {
		l.Sector = uint32(c.Uvarint(math.MaxUint32))
	}
	return l
}

func (c *Cursor) Finish(p *PartRef) error {
	if c.At != len(c.Bytes) {
		return request.Corruptf("%s has %d bytes after its entries", p.Key(), len(c.Bytes)-c.At)
	}
	return nil
}

const EnvelopeBytes = 20

// UnsealWhole is unseal for an object that was read whole.
func UnsealWhole(b []byte, magic string, limit int) ([]byte, error) {
	got, err := Unseal(b, magic, limit)
	if short, ok := err.(ErrShort); ok {
		return nil, request.Corruptf("object of %d bytes instead of %d", len(b), short.Need)
	}
	if err == nil && len(got) != len(b) {
		return nil, request.Corruptf("object of %d bytes instead of %d", len(b), len(got))
	}
	return got, err
}

// ObjectUse is the payload that a map uses of one object, before compression. In a layer, 0 says that
// the map no longer uses the object.
type ObjectUse struct {
	Position
	Bytes uint64
}
