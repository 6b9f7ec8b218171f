package format

import (
	"fmt"
	"math"
	"math/bits"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/internal/request"
)

// Limits of checkpoints.
const (
	// MaxPart is the longest checkpoint part in bytes.
	MaxPart = 4 << 20
	// MaxParts is the largest number of parts of one checkpoint.
	MaxParts = (MaxHeader - HeaderFixed) / partEntryBytes

	partEntryBytes = 16 // a part in the manifest
	PartFixed      = 80
	entryBytes     = 48
	MaxPartEntries = (MaxPart - PartFixed) / entryBytes
)

// Entry is one range of the volume in a checkpoint. Ranges without an entry read as zeros.
type Entry struct {
	Kind        ExtentKind
	LSN         uint64 // of the write, at most the checkpoint's; 0 if not known
	Offset      uint64 // bytes, a multiple of 512
	Length      uint64 // bytes, a multiple of 512
	BlockLength uint32 // as of Extent
	Location    Location
}

// Manifest describes one complete checkpoint.
type Manifest struct {
	Volume uuid.UUID
	// Position is the key at which the log goes on: the checkpoint holds all objects before it.
	Position
	Generation uint64
	Writer     Identity
	LSN        uint64    // the checkpoint holds all writes up to it and nothing above
	Time       time.Time // of LSN
	Attributes
	Attempt uuid.UUID // names the parts
	Entries uint64    // in all parts
	Parts   []Part    // in format 2

	// Format is Format3, or 0 in a format 2 manifest, which has none of the fields below.
	Format    int
	KeyID     uint32         // fingerprint of the data key; 0 without encryption
	Snapshot  uuid.UUID      // set if the manifest is a snapshot's and not a checkpoint
	Ranges    []PartRef      // the entries, in ascending order of offset
	Usage     []PartRef      // the live bytes of each object; see ReadUsage
	LiveBytes uint64         // of all objects, before compression
	Snapshots *SnapshotTable // as of a checkpoint; nil in a snapshot's manifest
	Records   []Record

	// A layered manifest has Layers, lowest first, instead of Ranges and Usage. It needs format level 4.
	Layered bool
	Layers  []Layer
	// A summed map is a layered one whose digest and usage can be updated from a change. It needs format level 5.
	Summed bool

	sums Sums
}

// Sums is the part of a Manifest that the public API hides.
type Sums struct {
	Digest    MapDigest // of a layered map
	Signature Signature
}

// SumsOf returns the hidden part of m.
func SumsOf(m *Manifest) *Sums {
	return &m.sums
}

// Part is one object with entries of a checkpoint.
type Part struct {
	Bytes   uint32
	CRC     uint32
	Entries uint32
}

func ValidateManifest(m *Manifest) error {
	switch {
	case m.Volume == uuid.Nil:
		return Invalidf("no volume UUID")
	case m.Epoch == 0 || m.Epoch == math.MaxUint64 || m.Seq == 0 || m.Seq == math.MaxUint64:
		return Invalidf("checkpoint at %v", m.Position)
	case m.Generation == 0:
		return Invalidf("generation 0")
	case m.LSN >= math.MaxUint64-1:
		return Invalidf("LSN %d", m.LSN)
	case len(m.Parts) > MaxParts:
		return Invalidf("%d parts", len(m.Parts))
	}
	if err := m.validateExtended(); err != nil {
		return err
	}
	var sum uint64
	for _, p := range m.Ranges {
		sum += uint64(p.Entries)
	}
	for i, p := range m.Parts {
		if p.Entries == 0 || p.Entries > MaxPartEntries || p.Bytes != PartFixed+p.Entries*entryBytes {
			return Invalidf("part %d has %d entries in %d bytes", i, p.Entries, p.Bytes)
		}
		sum += uint64(p.Entries)
	}
	if sum != m.Entries && !m.Layered {
		return Invalidf("%d entries, parts have %d", m.Entries, sum)
	}
	return m.Attributes.Validate()
}

func EncodeManifest(m *Manifest) ([]byte, error) {
	if err := ValidateManifest(m); err != nil {
		return nil, err
	}
	b := make([]byte, HeaderFixed+len(m.Parts)*partEntryBytes)
	copy(b, magicManifest)
	le.PutUint32(b[8:], Format2)
	le.PutUint32(b[12:], uint32(len(b)))
	le.PutUint32(b[20:], uint32(len(m.Parts)))
	copy(b[24:], m.Volume[:])
	le.PutUint64(b[40:], m.Epoch)
	le.PutUint64(b[48:], m.Seq)
	le.PutUint64(b[56:], m.Generation)
	copy(b[64:], m.Writer.Node[:])
	copy(b[80:], m.Writer.Nonce[:])
	le.PutUint64(b[96:], m.LSN)
	le.PutUint64(b[104:], encodeTime(m.Time))
	le.PutUint64(b[112:], m.SizeBytes)
	le.PutUint32(b[120:], m.BlockSize)
	le.PutUint16(b[124:], uint16(len(m.Name)))
	copy(b[128:], m.Attempt[:])
	le.PutUint64(b[144:], m.Entries)
	copy(b[160:], m.Name)
	for i, p := range m.Parts {
		at := b[HeaderFixed+i*partEntryBytes:]
		le.PutUint32(at[0:], p.Bytes)
		le.PutUint32(at[4:], p.CRC)
		le.PutUint32(at[8:], p.Entries)
	}
	if m.Format == Format3 {
		b = m.appendExtended(b)
	}
	Seal(b)
	return b, nil
}

// DecodeManifest decodes a whole manifest. Errors are those of DecodeHeader, with
// objectstore.ErrCorrupt instead of ErrShort.
func DecodeManifest(b []byte) (*Manifest, error) {
	b, err := UnsealWhole(b, magicManifest, MaxHeader)
	if err != nil {
		return nil, err
	}
	m := &Manifest{
		Volume:     uuid.UUID(b[24:40]),
		Position:   Position{le.Uint64(b[40:]), le.Uint64(b[48:])},
		Generation: le.Uint64(b[56:]),
		Writer:     Identity{Node: uuid.UUID(b[64:80]), Nonce: uuid.UUID(b[80:96])},
		LSN:        le.Uint64(b[96:]),
		Time:       DecodeTime(le.Uint64(b[104:])),
		Attempt:    uuid.UUID(b[128:144]),
		Entries:    le.Uint64(b[144:]),
	}
	n := int(le.Uint16(b[124:]))
	if n > MaxName || !isZero(b[160+n:HeaderFixed]) || !isZero(b[126:128]) || !isZero(b[152:160]) {
		return nil, request.Corruptf("manifest: reserved bytes or a name of %d bytes", n)
	}
	m.Attributes = Attributes{Name: string(b[160 : 160+n]), SizeBytes: le.Uint64(b[112:]), BlockSize: le.Uint32(b[120:])}
	decodeRest := m.decodeParts
	if le.Uint32(b[8:]) == Format3 {
		decodeRest = m.decodeExtended
	}
	if err := decodeRest(b); err != nil {
		return nil, err
	}
	if err := ValidateManifest(m); err != nil {
		return nil, request.Corruptf("manifest: %v", err)
	}
	return m, nil
}

// decodeParts decodes the list of parts in a format 2 manifest.
func (m *Manifest) decodeParts(b []byte) error {
	parts := le.Uint32(b[20:])
	if parts > MaxParts || HeaderFixed+int(parts)*partEntryBytes != len(b) {
		return request.Corruptf("manifest: %d parts in %d bytes", parts, len(b))
	}
	if parts > 0 {
		m.Parts = make([]Part, parts)
	}
	for i := range m.Parts {
		at := b[HeaderFixed+i*partEntryBytes:]
		m.Parts[i] = Part{Bytes: le.Uint32(at[0:]), CRC: le.Uint32(at[4:]), Entries: le.Uint32(at[8:])}
		if le.Uint32(at[12:]) != 0 {
			return request.Corruptf("manifest: reserved bytes of part %d", i)
		}
	}
	return nil
}

// ValidateEntry checks e against the checkpoint, and that it lies behind end, where the entry before it ended.
func ValidateEntry(m *Manifest, e *Entry, end uint64) error {
	if err := validateRange(e.Kind, e.Offset, e.Length, e.BlockLength, m.SizeBytes); err != nil {
		return err
	}
	if e.Offset < end {
		return Invalidf("entry at %d begins before %d", e.Offset, end)
	}
	if e.LSN > m.LSN {
		return Invalidf("entry at %d has LSN %d, the checkpoint ends at %d", e.Offset, e.LSN, m.LSN)
	}
	if e.Kind == ExtentZero {
		if e.Location != (Location{}) {
			return Invalidf("entry at %d is zero and has a location", e.Offset)
		}
		return nil
	}
	if err := ValidateLocation(e.Location); err != nil {
		return fmt.Errorf("entry at %d: %w", e.Offset, err)
	}
	if !e.Location.Position().Before(m.Position) {
		return Invalidf("entry at %d is in object %v, the checkpoint ends before %v", e.Offset, e.Location.Position(), m.Position)
	}
	need := PayloadBytes(e.Kind, e.Length, e.BlockLength)
	if need > MaxPayload || uint64(e.Location.Sector)*Sector+need > MaxPayload {
		return Invalidf("entry at %d has %d bytes at sector %d", e.Offset, need, e.Location.Sector)
	}
	return nil
}

// part lays out one part of a checkpoint.
type PartBuilder struct {
	Buf     []byte
	Entries uint32
}

func (p *PartBuilder) Reset() {
	p.Buf = append(p.Buf[:0], make([]byte, PartFixed)...)
	p.Entries = 0
}

func (p *PartBuilder) Add(e *Entry) {
	n := len(p.Buf)
	p.Buf = append(p.Buf, make([]byte, entryBytes)...)
	at := p.Buf[n:]
	le.PutUint64(at[0:], e.LSN)
	le.PutUint64(at[8:], e.Offset)
	le.PutUint64(at[16:], e.Length)
	le.PutUint64(at[24:], e.Location.Epoch)
	le.PutUint64(at[32:], e.Location.Seq)
	le.PutUint32(at[40:], e.Location.Sector)
	le.PutUint16(at[44:], e.Location.HeaderBlocks)
	at[46] = byte(e.Kind)
	at[47] = byte(e.BlockLength / Sector)
	p.Entries++
}

// Finish seals part number n of m and returns its description.
func (p *PartBuilder) Finish(m *Manifest, n int) Part {
	b := p.Buf
	copy(b, MagicPart)
	le.PutUint32(b[8:], Format2)
	le.PutUint32(b[12:], uint32(len(b)))
	le.PutUint32(b[20:], p.Entries)
	copy(b[24:], m.Volume[:])
	le.PutUint64(b[40:], m.Epoch)
	le.PutUint64(b[48:], m.Seq)
	copy(b[56:], m.Attempt[:])
	le.PutUint32(b[72:], uint32(n))
	Seal(b)
	return Part{Bytes: uint32(len(b)), CRC: le.Uint32(b[16:]), Entries: p.Entries}
}

// DecodePart checks part n of m and yields its entries, which begin at or behind end. It returns
// where the last one ends. Errors of yield are returned as they are.
func DecodePart(m *Manifest, n int, b []byte, end uint64, yield func(Entry) error) (uint64, error) {
	b, err := UnsealWhole(b, MagicPart, MaxPart)
	if err != nil {
		return 0, err
	}
	want := m.Parts[n]
	switch {
	case uuid.UUID(b[24:40]) != m.Volume || le.Uint64(b[40:]) != m.Epoch || le.Uint64(b[48:]) != m.Seq ||
		uuid.UUID(b[56:72]) != m.Attempt || le.Uint32(b[72:]) != uint32(n):
		return 0, request.Corruptf("part %d of checkpoint %v: belongs elsewhere", n, m.Position)
	case uint32(len(b)) != want.Bytes || le.Uint32(b[16:]) != want.CRC || le.Uint32(b[20:]) != want.Entries || le.Uint32(b[76:]) != 0:
		return 0, request.Corruptf("part %d of checkpoint %v: is not the one in the manifest", n, m.Position)
	case uint64(len(b)) != PartFixed+uint64(want.Entries)*entryBytes:
		return 0, request.Corruptf("part %d of checkpoint %v: %d entries in %d bytes", n, m.Position, want.Entries, len(b))
	}
	for at := b[PartFixed:]; len(at) > 0; at = at[entryBytes:] {
		e := Entry{
			LSN:    le.Uint64(at[0:]),
			Offset: le.Uint64(at[8:]),
			Length: le.Uint64(at[16:]),
			Location: Location{
				Epoch:        le.Uint64(at[24:]),
				Seq:          le.Uint64(at[32:]),
				Sector:       le.Uint32(at[40:]),
				HeaderBlocks: le.Uint16(at[44:]),
			},
			Kind:        ExtentKind(at[46]),
			BlockLength: uint32(at[47]) * Sector,
		}
		if err := ValidateEntry(m, &e, end); err != nil {
			return 0, request.Corruptf("part %d of checkpoint %v: %v", n, m.Position, err)
		}
		end = e.Offset + e.Length
		if err := yield(e); err != nil {
			return 0, err
		}
	}
	return end, nil
}

func (e *Entry) End() uint64 { return e.Offset + e.Length }

// Part returns the piece of e between two offsets within it.
func (e Entry) Part(from, to uint64) Entry {
	if e.Kind == ExtentData {
		e.Location = e.Location.Add(from - e.Offset)
	}
	e.Offset, e.Length = from, to-from
	return e
}

func ContinuedBy(e *Entry, next *Entry) bool {
	return e.LSN == next.LSN && e.End() == next.Offset && e.Part(next.Offset, next.End()) == *next
}

// MapDigest is a checksum of the entries of a whole map. It shows that layers add up to the map that
// their writer had.
type MapDigest uint64

func (d *MapDigest) Add(e *Entry) {
	l := &e.Location
	for _, word := range [...]uint64{
		e.LSN, e.Offset, e.Length, l.Epoch, l.Seq,
		uint64(l.Sector)<<32 | uint64(l.HeaderBlocks)<<16 | uint64(e.BlockLength/Sector)<<8 | uint64(e.Kind),
	} {
		*d = MapDigest(bits.RotateLeft64(uint64(*d)^word, 29) * 0x9e3779b97f4a7c15)
	}
}
