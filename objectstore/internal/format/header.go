package format

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/internal/request"
)

// Limits of the format.
const (
	// HeaderBlock is the unit of a header's length in bytes.
	HeaderBlock = 4096
	// MaxHeader is the longest header in bytes.
	MaxHeader = 16 << 20
	// MaxExtents is the largest number of extents of one object.
	MaxExtents = (MaxHeader - HeaderFixed) / ExtentBytes
	// MaxPayload is the longest payload of one object in bytes.
	MaxPayload = 256 << 20
	// MaxName is the longest name of a volume in bytes.
	MaxName = 256
	// MaxSize is the largest size of a volume in bytes. It bounds what a reader
	// believes; what a volume may have is its creator's to say.
	MaxSize = 1 << 50
	// MaxSameBlock is the longest block of a same extent in bytes.
	MaxSameBlock = 64 << 10

	Sector      = 512
	HeaderFixed = 416
	ExtentBytes = 32
	Version     = Format3 // the newest that this package reads

	MagicLog      = "ISERGLOG"
	magicManifest = "ISERGCKP"
	MagicPart     = "ISERGCKE"
)

var le = binary.LittleEndian

var Castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Kind is what a log object is.
type Kind uint16

// The kinds of log objects.
const (
	KindOpen  Kind = 1 // first object of an epoch: who writes it and from which LSN
	KindData  Kind = 2 // extents
	KindFence Kind = 3 // end of an epoch, put by a newer owner
)

func (k Kind) String() string {
	switch k {
	case KindOpen:
		return "open"
	case KindData:
		return "data"
	case KindFence:
		return "fence"
	}
	return fmt.Sprintf("kind(%d)", uint16(k))
}

// ExtentKind is what an extent does to its range.
type ExtentKind uint8

// The kinds of extents.
const (
	ExtentData ExtentKind = 1 // the range holds payload
	ExtentZero ExtentKind = 2 // the range reads as zeros (zeroed or trimmed)
	ExtentSame ExtentKind = 3 // the range holds one block, repeated
)

func (k ExtentKind) String() string {
	switch k {
	case ExtentData:
		return "data"
	case ExtentZero:
		return "zero"
	case ExtentSame:
		return "same"
	}
	return fmt.Sprintf("extent(%d)", uint8(k))
}

// Extent is one range of the volume that an object sets. Extents of one object
// do not overlap. All numbers but LSN are bytes and multiples of 512.
type Extent struct {
	Kind        ExtentKind
	LSN         uint64
	Offset      uint64
	Length      uint64
	Payload     uint64 // place of its data in the payload (trailers not counted); 0 for zero
	BlockLength uint32 // length of the repeated block, for same only; Length is a multiple of it
}

// Identity names one start of one writer. No two epochs are opened with the same one.
type Identity struct {
	Node  uuid.UUID
	Nonce uuid.UUID
}

// NewIdentity returns an identity of node that was never used before.
func NewIdentity(node uuid.UUID) Identity { return Identity{Node: node, Nonce: uuid.New()} }

func (w Identity) String() string { return w.Node.String() + "#" + w.Nonce.String()[:8] }

// Attributes of a volume travel in every object, so that the bucket alone tells
// what the volume is.
type Attributes struct {
	Name      string // UTF-8, at most MaxName bytes
	SizeBytes uint64 // a multiple of BlockSize, at most MaxSize
	BlockSize uint32 // 512 or 4096
}

// Validate reports the first attribute that is out of range.
func (a Attributes) Validate() error {
	switch {
	case a.BlockSize != 512 && a.BlockSize != 4096:
		return Invalidf("block size %d is not 512 or 4096", a.BlockSize)
	case a.SizeBytes == 0 || a.SizeBytes > MaxSize || a.SizeBytes%uint64(a.BlockSize) != 0:
		return Invalidf("volume size %d is not a multiple of %d up to %d", a.SizeBytes, a.BlockSize, uint64(MaxSize))
	}
	return validateName(a.Name)
}

func validateName(name string) error {
	if len(name) > MaxName || !utf8.ValidString(name) {
		return Invalidf("volume name is not UTF-8 of at most %d bytes", MaxName)
	}
	for i := range len(name) {
		if name[i] == 0 {
			return Invalidf("volume name has a zero byte")
		}
	}
	return nil
}

// Header describes one log object.
type Header struct {
	Kind       Kind
	Volume     uuid.UUID
	Epoch      uint64 // from 1
	Seq        uint64 // 0 for the open object
	Generation uint64
	Writer     Identity
	// FirstLSN and LastLSN are the range of writes that the object completes.
	// Objects of the log join: FirstLSN is one above the LastLSN before. Of an object without
	// writes (open, fence, data that only carries attributes) LastLSN is FirstLSN-1.
	FirstLSN uint64
	LastLSN  uint64
	Time     time.Time // of LastLSN
	Attributes
	Extents      []Extent
	PayloadBytes uint64
	// FramesCRC is the CRC32C of the frames' checksums, or of all their stored bytes if they are
	// compressed or encrypted. It makes two headers equal only if the objects are.
	FramesCRC    uint32
	HeaderBlocks uint16 // length of the encoded header in units of HeaderBlock

	// Format is Format3, or 0 in a format 2 header, which has none of the fields below.
	Format   int
	Features Features
	// Stored is the writer's watermark: all objects of the epoch with a lower seq were stored before
	// this one was built.
	Stored       uint64
	KeyID        uint32          // fingerprint of the data key; 0 without encryption
	Salt         [SaltBytes]byte // makes the key of an encrypted object unique
	FrameLengths []uint32        // stored bytes of each frame, with FeatureCompressed
	// Sources is set in a relocation object. Extents[i] keeps the LSN of its write, and applies only
	// to sectors that the map still has at Sources[i].
	Sources []Location
	Records []Record
	// Snapshots is the volume's new table, in an object that changes it.
	Snapshots *SnapshotTable

	sealing Sealing
}

// Sealing is the part of a Header that the public API hides.
type Sealing struct {
	ContentSum uint64 // identifies the plaintext, however it is stored
	Signature  Signature
	Compress   bool     // tells the builder to try
	ZerosOnly  bool     // with Compress: leave zeros out, but compress no frames
	Key        *DataKey // tells the builder to encrypt
}

// SealingOf returns the hidden part of h.
func SealingOf(h *Header) *Sealing {
	return &h.sealing
}

// Position returns the place of the object in the log.
func (h *Header) Position() Position { return Position{h.Epoch, h.Seq} }

// ObjectBytes returns the length of the whole object.
func (h *Header) ObjectBytes() int64 {
	l := PayloadStart(h)
	if l.Compressed() {
		return PayloadOffset(l) + TotalBytes(h.FrameLengths)
	}
	return PayloadOffset(l) + int64(h.PayloadBytes) + int64(FrameCount(int(h.PayloadBytes))*(FrameStride(l)-FramePayload))
}

// Location returns where the data of one of the header's extents is. For a zero extent it is the
// zero Location.
func (h *Header) Location(e Extent) Location {
	if e.Kind == ExtentZero {
		return Location{}
	}
	return PayloadStart(h).Add(e.Payload)
}

// HeaderBytes is the length of a header with n extents.
func HeaderBytes(n int) int {
	return (HeaderFixed + n*ExtentBytes + HeaderBlock - 1) / HeaderBlock * HeaderBlock
}

// ValidateHeader checks everything that an encoder must not write and a decoder must not believe.
func ValidateHeader(h *Header) error {
	switch {
	case h.Volume == uuid.Nil:
		return Invalidf("no volume UUID")
	case h.Epoch == 0 || h.Epoch == ^uint64(0):
		return Invalidf("epoch %d", h.Epoch)
	case h.Seq == ^uint64(0):
		return Invalidf("seq %d", h.Seq)
	case h.Generation == 0:
		return Invalidf("generation 0")
	case h.FirstLSN == 0 || h.LastLSN < h.FirstLSN-1 || h.LastLSN == ^uint64(0):
		return Invalidf("LSN range %d to %d", h.FirstLSN, h.LastLSN)
	case h.PayloadBytes > MaxPayload || h.PayloadBytes%Sector != 0:
		return Invalidf("payload of %d bytes", h.PayloadBytes)
	case len(h.Extents) > MaxExtents:
		return Invalidf("%d extents", len(h.Extents))
	}
	if err := h.validateExtended(); err != nil {
		return err
	}
	hasWrites := h.LastLSN >= h.FirstLSN
	switch h.Kind {
	case KindOpen:
		if h.Seq != 0 || hasWrites || h.PayloadBytes != 0 || len(h.Extents) != 0 {
			return Invalidf("open object with seq %d, LSN %d to %d, %d extents", h.Seq, h.FirstLSN, h.LastLSN, len(h.Extents))
		}
	case KindData:
		if h.Seq == 0 || (!hasWrites && (len(h.Extents) != 0 || h.PayloadBytes != 0)) {
			return Invalidf("data object with seq %d, LSN %d to %d, %d extents", h.Seq, h.FirstLSN, h.LastLSN, len(h.Extents))
		}
	case KindFence:
		if hasWrites || h.PayloadBytes != 0 || len(h.Extents) != 0 {
			return Invalidf("fence with LSN %d to %d, %d extents", h.FirstLSN, h.LastLSN, len(h.Extents))
		}
		if h.Attributes == (Attributes{}) {
			return nil // the first fence of a volume may be put by who does not know it yet
		}
	default:
		return Invalidf("object of %v", h.Kind)
	}
	if err := h.Attributes.Validate(); err != nil {
		return err
	}
	for i := range h.Extents {
		if err := h.validateExtent(&h.Extents[i]); err != nil {
			return fmt.Errorf("extent %d: %w", i, err)
		}
	}
	return nil
}

func (h *Header) validateExtent(e *Extent) error {
	if e.LSN == 0 && h.Sources == nil || e.LSN > h.LastLSN {
		return Invalidf("LSN %d outside of 1 to %d", e.LSN, h.LastLSN)
	}
	if err := validateRange(e.Kind, e.Offset, e.Length, e.BlockLength, h.SizeBytes); err != nil {
		return err
	}
	need := PayloadBytes(e.Kind, e.Length, e.BlockLength)
	if e.Payload%Sector != 0 || e.Payload > h.PayloadBytes || need > h.PayloadBytes-e.Payload || (need == 0 && e.Payload != 0) {
		return Invalidf("data at %d, %d bytes, of a payload of %d", e.Payload, need, h.PayloadBytes)
	}
	return nil
}

// PayloadBytes returns the bytes of payload that an extent or an entry refers to.
func PayloadBytes(kind ExtentKind, length uint64, block uint32) uint64 {
	if kind == ExtentData {
		return length
	}
	return uint64(block)
}

// validateRange checks what an extent and a checkpoint's entry have in common.
func validateRange(kind ExtentKind, off, length uint64, block uint32, size uint64) error {
	if off%Sector != 0 || length%Sector != 0 || length == 0 || length > size || off > size-length {
		return Invalidf("range at %d, %d bytes, of a volume of %d", off, length, size)
	}
	switch kind {
	case ExtentData, ExtentZero:
		if block != 0 {
			return Invalidf("%v with a block of %d bytes", kind, block)
		}
	case ExtentSame:
		if block == 0 || block%Sector != 0 || block > MaxSameBlock || length%uint64(block) != 0 {
			return Invalidf("%d bytes of repeated blocks of %d", length, block)
		}
	default:
		return Invalidf("extent of %v", kind)
	}
	return nil
}

// EncodeHeader writes h into dst, whose length is the header's length. h is valid.
func EncodeHeader(dst []byte, h *Header) {
	clear(dst[:HeaderFixed])
	copy(dst, MagicLog)
	le.PutUint32(dst[8:], Format2)
	le.PutUint32(dst[12:], uint32(len(dst)))
	le.PutUint16(dst[20:], uint16(h.Kind))
	copy(dst[24:], h.Volume[:])
	le.PutUint64(dst[40:], h.Epoch)
	le.PutUint64(dst[48:], h.Seq)
	le.PutUint64(dst[56:], h.Generation)
	copy(dst[64:], h.Writer.Node[:])
	copy(dst[80:], h.Writer.Nonce[:])
	le.PutUint64(dst[96:], h.FirstLSN)
	le.PutUint64(dst[104:], h.LastLSN)
	le.PutUint64(dst[112:], encodeTime(h.Time))
	le.PutUint64(dst[120:], h.SizeBytes)
	le.PutUint32(dst[128:], h.BlockSize)
	le.PutUint32(dst[132:], uint32(len(h.Extents)))
	le.PutUint64(dst[136:], h.PayloadBytes)
	le.PutUint32(dst[144:], h.FramesCRC)
	le.PutUint16(dst[158:], uint16(len(h.Name)))
	copy(dst[160:], h.Name)
	at := dst[h.extentsAt():]
	for i := range h.Extents {
		e := &h.Extents[i]
		le.PutUint64(at[0:], e.LSN)
		le.PutUint64(at[8:], e.Offset)
		le.PutUint64(at[16:], e.Length)
		le.PutUint32(at[24:], uint32(e.Payload/Sector))
		le.PutUint16(at[28:], uint16(e.BlockLength/Sector))
		at[30], at[31] = byte(e.Kind), 0
		at = at[ExtentBytes:]
	}
	clear(at)
	if h.Format == Format3 {
		h.encodeExtended(dst)
	}
	Seal(dst)
}

// DecodeHeader decodes the header at the start of b, which may hold more or less than the header.
// It returns ErrShort if b holds less, ErrVersion for a version and ErrUnsupported for compression or
// encryption that this program does not know, and otherwise an error that Is objectstore.ErrCorrupt.
// The result does not refer to b. Who fetched the header by its key compares identity with the key.
func DecodeHeader(b []byte) (*Header, error) {
	b, err := Unseal(b, MagicLog, MaxHeader)
	if err != nil {
		return nil, err
	}
	h, n, err := DecodeFixed(b)
	if err != nil {
		return nil, err
	}
	padding, err := h.decodeSections(b, n)
	if err != nil {
		return nil, err
	}
	if !isZero(padding) {
		return nil, request.Corruptf("padding of the header is not zero")
	}
	if n > 0 {
		h.Extents = make([]Extent, n)
	}
	at := b[h.extentsAt():]
	for i := range h.Extents {
		if at[31] != 0 {
			return nil, request.Corruptf("reserved byte of extent %d is not zero", i)
		}
		h.Extents[i] = Extent{
			LSN:         le.Uint64(at[0:]),
			Offset:      le.Uint64(at[8:]),
			Length:      le.Uint64(at[16:]),
			Payload:     uint64(le.Uint32(at[24:])) * Sector,
			BlockLength: uint32(le.Uint16(at[28:])) * Sector,
			Kind:        ExtentKind(at[30]),
		}
		at = at[ExtentBytes:]
	}
	if err := ValidateHeader(h); err != nil {
		return nil, request.Corruptf("header: %v", err)
	}
	return h, nil
}

// DecodeFixed decodes the fixed part of an unsealed header and returns the number
// of extents, which are inside of b.
func DecodeFixed(b []byte) (*Header, int, error) {
	if len(b)%HeaderBlock != 0 {
		return nil, 0, request.Corruptf("header of %d bytes", len(b))
	}
	h := &Header{
		Kind:         Kind(le.Uint16(b[20:])),
		Volume:       uuid.UUID(b[24:40]),
		Epoch:        le.Uint64(b[40:]),
		Seq:          le.Uint64(b[48:]),
		Generation:   le.Uint64(b[56:]),
		Writer:       Identity{Node: uuid.UUID(b[64:80]), Nonce: uuid.UUID(b[80:96])},
		FirstLSN:     le.Uint64(b[96:]),
		LastLSN:      le.Uint64(b[104:]),
		Time:         DecodeTime(le.Uint64(b[112:])),
		PayloadBytes: le.Uint64(b[136:]),
		FramesCRC:    le.Uint32(b[144:]),
		HeaderBlocks: uint16(len(b) / HeaderBlock),
	}
	if c, k := le.Uint16(b[22:]), le.Uint32(b[148:]); c != 0 || k != 0 {
		return nil, 0, fmt.Errorf("%w: compression %d, key %d", ErrUnsupported, c, k)
	}
	name := int(le.Uint16(b[158:]))
	if name > MaxName || !isZero(b[160+name:HeaderFixed]) || !isZero(b[152:158]) {
		return nil, 0, request.Corruptf("reserved bytes of the header, or a name of %d bytes", name)
	}
	h.Attributes = Attributes{Name: string(b[160 : 160+name]), SizeBytes: le.Uint64(b[120:]), BlockSize: le.Uint32(b[128:])}
	if le.Uint32(b[8:]) == Format3 {
		if err := h.decodeExtended(b); err != nil {
			return nil, 0, err
		}
	}
	n := le.Uint32(b[132:])
	if n > MaxExtents || h.extentsAt()+int(n)*ExtentBytes > len(b) {
		return nil, 0, request.Corruptf("%d extents in a header of %d bytes", n, len(b))
	}
	return h, int(n), nil
}

// encodeTime keeps the zero time, which UnixNano does not.
func encodeTime(t time.Time) uint64 {
	if t.IsZero() {
		return 0
	}
	return uint64(t.UnixNano())
}

func DecodeTime(n uint64) time.Time {
	if n == 0 {
		return time.Time{}
	}
	return time.Unix(0, int64(n)).UTC()
}

// Seal sets the checksum of a header, manifest or part that fills b.
func Seal(b []byte) { le.PutUint32(b[16:], sealCRC(b)) }

func sealCRC(b []byte) uint32 {
	return crc32.Update(crc32.Checksum(b[:16], Castagnoli), Castagnoli, b[20:])
}

// Unseal checks magic, length, checksum and version, in the order in which each can be
// believed, and returns the bytes that the checksum covers.
func Unseal(b []byte, magic string, limit int) ([]byte, error) {
	if len(b) < 20 {
		return nil, ErrShort{Need: min(HeaderBlock, limit)}
	}
	if string(b[:8]) != magic {
		return nil, request.Corruptf("magic %q instead of %q", b[:8], magic)
	}
	n := le.Uint32(b[12:])
	if n < headerFixedOf(magic) || int64(n) > int64(limit) {
		return nil, request.Corruptf("length %d in the header", n)
	}
	if int(n) > len(b) {
		return nil, ErrShort{Need: int(n)}
	}
	b = b[:n]
	if got, want := sealCRC(b), le.Uint32(b[16:]); got != want {
		return nil, request.Corruptf("checksum %08x instead of %08x", got, want)
	}
	if v := le.Uint32(b[8:]); v < Format2 || v > Version {
		return nil, fmt.Errorf("%w: version %d, expected %d to %d", ErrVersion, v, Format2, Version)
	}
	return b, nil
}

func headerFixedOf(magic string) uint32 {
	switch magic {
	case MagicPart:
		return PartFixed
	case MagicRange, MagicUsage, MagicLayer:
		return EnvelopeBytes
	}
	return HeaderFixed
}

func isZero(b []byte) bool { return len(b) == 0 || b[0] == 0 && bytes.Equal(b[1:], b[:len(b)-1]) }
