package format

import (
	"hash/crc32"

	"github.com/google/uuid"
	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/objectstore/internal/request"
)

// Sizes of frames in bytes.
const (
	FramePayload = 64 << 10 // payload of every frame but the last of an object
	FrameTrailer = 8
	FrameBytes   = FramePayload + FrameTrailer

	MaxFrames = MaxPayload / FramePayload
)

// Location says where data is in the log: enough to fetch and verify it by one
// ranged read of whole frames without having seen the object's header.
type Location struct {
	Epoch        uint64
	Seq          uint64
	HeaderBlocks uint16 // length of the object's header in units of HeaderBlock; the two high bits are flags
	Sector       uint32 // place in the payload (trailers not counted) in units of 512 bytes
}

// Flags in Location.HeaderBlocks.
const (
	LocationCompressed = 1 << 15
	LocationEncrypted  = 1 << 14
)

// Compressed reports whether the object has FeatureCompressed.
func (l Location) Compressed() bool { return l.HeaderBlocks&LocationCompressed != 0 }

// Encrypted reports whether the object has FeatureEncrypted.
func (l Location) Encrypted() bool { return l.HeaderBlocks&LocationEncrypted != 0 }

func IsEncoded(l Location) bool { return l.Compressed() || l.Encrypted() }

func PayloadOffset(l Location) int64 {
	return int64(l.HeaderBlocks&^(LocationCompressed|LocationEncrypted)) * HeaderBlock
}

// FrameStride returns the stored length of a full frame; for a compressed object it is an upper bound.
func FrameStride(l Location) int {
	if IsEncoded(l) {
		return MaxFrameBytes
	}
	return FrameBytes
}

func FrameCount(payload int) int { return (payload + FramePayload - 1) / FramePayload }

// Position returns the object that holds the data.
func (l Location) Position() Position { return Position{l.Epoch, l.Seq} }

// Frame returns the frame in which the data begins and the offset in that frame's payload in bytes.
func (l Location) Frame() (index, offset int) {
	return int(l.Sector / (FramePayload / Sector)), int(l.Sector%(FramePayload/Sector)) * Sector
}

// Add returns the location n bytes further in the same payload; n is a multiple of 512.
func (l Location) Add(n uint64) Location {
	l.Sector += uint32(n / Sector)
	return l
}

func ValidateLocation(l Location) error {
	if l.Epoch == 0 || l.Seq == 0 || PayloadOffset(l) == 0 || PayloadOffset(l) > MaxHeader || l.Sector >= MaxPayload/Sector {
		return Invalidf("location %d/%d, header of %d blocks, sector %d", l.Epoch, l.Seq, l.HeaderBlocks, l.Sector)
	}
	return nil
}

// FrameSpan returns the byte range of n frames from first on in the object of loc.
// The last frame of an object may be shorter, so that the range may reach over its end.
// It does not apply to compressed objects; use a Reader.
func FrameSpan(loc Location, first, n int) (off int64, length int) {
	return PayloadOffset(loc) + int64(first)*int64(FrameStride(loc)), n * FrameStride(loc)
}

// WireBytes is the length of a payload of n bytes in frames with trailers.
func WireBytes(n int64) int64 {
	return n + (n+FramePayload-1)/FramePayload*FrameTrailer
}

// FrameSum is the checksum of one frame. It is no CRC: payload that ends with its own CRC32C, as file systems and databases write it, has
// the CRC32C of all such payload of its length.
type FrameSum struct {
	id [40]byte // volume, epoch, seq, index, length
}

func NewFrameSum(id uuid.UUID, p Position) (f FrameSum) {
	copy(f.id[:], id[:])
	le.PutUint64(f.id[16:], p.Epoch)
	le.PutUint64(f.id[24:], p.Seq)
	return f
}

// Same reports whether both are of one object.
func (f *FrameSum) Same(g *FrameSum) bool { return [32]byte(f.id[:]) == [32]byte(g.id[:]) }

func (f *FrameSum) Of(index int, payload []byte) uint64 {
	le.PutUint32(f.id[32:], uint32(index))
	le.PutUint32(f.id[36:], uint32(len(payload)))
	return xxh3.HashSeed(payload, xxh3.Hash(f.id[:]))
}

// VerifyFrames checks wire, which holds whole frames of the object of loc from
// frame first on, and moves their payloads together at the start of wire. It returns
// the payload, which is a part of wire. All but the last frame of wire are full; a
// shorter last one is the last of the object, if the object was read to its end.
// An error Is objectstore.ErrCorrupt, and wire is then undefined. Compressed and encrypted
// frames are ErrUnsupported; use a Reader.
func VerifyFrames(id uuid.UUID, loc Location, first int, wire []byte) ([]byte, error) {
	if first < 0 || first >= MaxFrames || len(wire) > MaxPayload+MaxFrames*FrameTrailer {
		return nil, Invalidf("%d bytes of frames from %d on", len(wire), first)
	}
	if IsEncoded(loc) {
		return nil, ErrUnsupported
	}
	sum := NewFrameSum(id, loc.Position())
	at := 0
	for i, rest := first, wire; len(rest) > 0; i++ {
		n := min(len(rest), FrameBytes) - FrameTrailer
		if n <= 0 || n%Sector != 0 {
			return nil, request.Corruptf("frame %d of %s is truncated at %d bytes", i, LogKey(id, loc.Position()), len(rest))
		}
		payload, trailer := rest[:n], rest[n:n+FrameTrailer]
		if got, want := sum.Of(i, payload), le.Uint64(trailer); got != want {
			return nil, request.Corruptf("frame %d of %s has checksum %016x instead of %016x", i, LogKey(id, loc.Position()), got, want)
		}
		if i > first {
			copy(wire[at:], payload)
		}
		rest = rest[n+FrameTrailer:]
		at += n
	}
	return wire[:at], nil
}

// VerifyStored checks the header, the length and the FramesCRC of a whole object.
func VerifyStored(body []byte) (*Header, error) {
	h, err := DecodeHeader(body)
	if err != nil {
		return nil, err
	}
	key := LogKey(h.Volume, h.Position())
	if int64(len(body)) != h.ObjectBytes() {
		return nil, request.Corruptf("%s has %d bytes instead of %d", key, len(body), h.ObjectBytes())
	}
	wire := body[int(h.HeaderBlocks)*HeaderBlock:]
	got := FramesCRC(wire)
	if IsEncoded(PayloadStart(h)) {
		got = crc32.Checksum(wire, Castagnoli)
	}
	if got != h.FramesCRC {
		return nil, request.Corruptf("%s: checksum of frames %08x instead of %08x", key, got, h.FramesCRC)
	}
	return h, nil
}

// FramesCRC is the checksum over the trailers' checksums of all frames in wire.
func FramesCRC(wire []byte) uint32 {
	var sum uint32
	for len(wire) >= FrameTrailer {
		n := min(len(wire), FrameBytes)
		sum = crc32.Update(sum, Castagnoli, wire[n-FrameTrailer:n])
		wire = wire[n:]
	}
	return sum
}

// A frame of a compressed or encrypted object is "encoded". volumelog/doc.go draws it.
const (
	// MaxFrameBytes is the longest stored frame of any object.
	MaxFrameBytes = EncryptedPrefix + FramePayload + tagBytes

	EncodedPrefix   = 4 // length of the body, and codec
	EncryptedPrefix = EncodedPrefix + 4 + SaltBytes

	CodecNone = 0
	CodecZstd = 1
)

// FrameOverhead returns the bytes that an encoded frame adds to its body.
func FrameOverhead(encrypted bool) int {
	if encrypted {
		return EncryptedPrefix + tagBytes
	}
	return EncodedPrefix + FrameTrailer
}
