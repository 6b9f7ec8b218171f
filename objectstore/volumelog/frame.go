package volumelog

import (
	"context"
	"hash/crc32"

	"github.com/google/uuid"
	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/objectstore"
)

// Sizes of frames in bytes.
const (
	FramePayload = 64 << 10 // payload of every frame but the last of an object
	FrameTrailer = 8
	FrameBytes   = FramePayload + FrameTrailer

	maxFrames = MaxPayload / FramePayload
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
	locationCompressed = 1 << 15
	locationEncrypted  = 1 << 14
)

// Compressed reports whether the object has FeatureCompressed.
func (l Location) Compressed() bool { return l.HeaderBlocks&locationCompressed != 0 }

// Encrypted reports whether the object has FeatureEncrypted.
func (l Location) Encrypted() bool { return l.HeaderBlocks&locationEncrypted != 0 }

func (l Location) encoded() bool { return l.Compressed() || l.Encrypted() }

func (l Location) headerBytes() int64 {
	return int64(l.HeaderBlocks&^(locationCompressed|locationEncrypted)) * HeaderBlock
}

// stride returns the stored length of a full frame; for a compressed object it is an upper bound.
func (l Location) stride() int {
	if l.encoded() {
		return MaxFrameBytes
	}
	return FrameBytes
}

func frameCount(payload int) int { return (payload + FramePayload - 1) / FramePayload }

// Position returns the object that holds the data.
func (l Location) Position() Position { return Position{l.Epoch, l.Seq} }

// Frame returns the frame in which the data begins and the offset in that frame's payload in bytes.
func (l Location) Frame() (index, offset int) {
	return int(l.Sector / (FramePayload / sector)), int(l.Sector%(FramePayload/sector)) * sector
}

// Add returns the location n bytes further in the same payload; n is a multiple of 512.
func (l Location) Add(n uint64) Location {
	l.Sector += uint32(n / sector)
	return l
}

func (l Location) validate() error {
	if l.Epoch == 0 || l.Seq == 0 || l.headerBytes() == 0 || l.headerBytes() > MaxHeader || l.Sector >= MaxPayload/sector {
		return invalidf("location %d/%d, header of %d blocks, sector %d", l.Epoch, l.Seq, l.HeaderBlocks, l.Sector)
	}
	return nil
}

// FrameSpan returns the byte range of n frames from first on in the object of loc.
// The last frame of an object may be shorter, so that the range may reach over its end.
// It does not apply to compressed objects; use a Reader.
func FrameSpan(loc Location, first, n int) (off int64, length int) {
	return loc.headerBytes() + int64(first)*int64(loc.stride()), n * loc.stride()
}

// wireBytes is the length of a payload of n bytes in frames with trailers.
func wireBytes(n int64) int64 {
	return n + (n+FramePayload-1)/FramePayload*FrameTrailer
}

// frameSum is the checksum of one frame. It is no CRC: payload that ends with its own CRC32C, as file systems and databases write it, has
// the CRC32C of all such payload of its length.
type frameSum struct {
	id [40]byte // volume, epoch, seq, index, length
}

func newFrameSum(id uuid.UUID, p Position) (f frameSum) {
	copy(f.id[:], id[:])
	le.PutUint64(f.id[16:], p.Epoch)
	le.PutUint64(f.id[24:], p.Seq)
	return f
}

// same reports whether both are of one object.
func (f *frameSum) same(g *frameSum) bool { return [32]byte(f.id[:]) == [32]byte(g.id[:]) }

func (f *frameSum) of(index int, payload []byte) uint64 {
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
	if first < 0 || first >= maxFrames || len(wire) > MaxPayload+maxFrames*FrameTrailer {
		return nil, invalidf("%d bytes of frames from %d on", len(wire), first)
	}
	if loc.encoded() {
		return nil, ErrUnsupported
	}
	sum := newFrameSum(id, loc.Position())
	at := 0
	for i, rest := first, wire; len(rest) > 0; i++ {
		n := min(len(rest), FrameBytes) - FrameTrailer
		if n <= 0 || n%sector != 0 {
			return nil, corruptf("frame %d of %s is truncated at %d bytes", i, LogKey(id, loc.Position()), len(rest))
		}
		payload, trailer := rest[:n], rest[n:n+FrameTrailer]
		if got, want := sum.of(i, payload), le.Uint64(trailer); got != want {
			return nil, corruptf("frame %d of %s has checksum %016x instead of %016x", i, LogKey(id, loc.Position()), got, want)
		}
		if i > first {
			copy(wire[at:], payload)
		}
		rest = rest[n+FrameTrailer:]
		at += n
	}
	return wire[:at], nil
}

// ReadFrames reads n frames of the object of loc from frame first on with one
// request and verifies them. into has at least n*FrameBytes; the result is a part of it. It is
// shorter than n*FramePayload only at the end of the object: the caller compares with what it
// needs. Damage Is objectstore.ErrCorrupt; a missing object is objectstore.ErrNotFound. The store has been asked several times then: loc
// names what must be there.
func ReadFrames(ctx context.Context, b objectstore.Bucket, id uuid.UUID, loc Location, first, n int, into []byte) (payload []byte, err error) {
	return Reader{}.ReadFrames(ctx, b, id, loc, first, n, into)
}

// VerifyObject checks a whole object: header, every frame, and that nothing is
// missing or left over. body is undefined afterwards. Of an encrypted object it checks the CRC
// of all stored bytes, which finds damage but not forgery.
func VerifyObject(body []byte) (*Header, error) {
	h, err := verifyStored(body)
	if err == nil && h.KeyID == 0 {
		_, err = decodePayload(h, body, nil)
	}
	if err != nil {
		return nil, err
	}
	return h, nil
}

// verifyStored checks the header, the length and the FramesCRC of a whole object.
func verifyStored(body []byte) (*Header, error) {
	h, err := DecodeHeader(body)
	if err != nil {
		return nil, err
	}
	key := LogKey(h.Volume, h.Position())
	if int64(len(body)) != h.ObjectBytes() {
		return nil, corruptf("%s has %d bytes instead of %d", key, len(body), h.ObjectBytes())
	}
	wire := body[int(h.HeaderBlocks)*HeaderBlock:]
	got := framesCRC(wire)
	if h.start().encoded() {
		got = crc32.Checksum(wire, castagnoli)
	}
	if got != h.FramesCRC {
		return nil, corruptf("%s: checksum of frames %08x instead of %08x", key, got, h.FramesCRC)
	}
	return h, nil
}

// framesCRC is the checksum over the trailers' checksums of all frames in wire.
func framesCRC(wire []byte) uint32 {
	var sum uint32
	for len(wire) >= FrameTrailer {
		n := min(len(wire), FrameBytes)
		sum = crc32.Update(sum, castagnoli, wire[n-FrameTrailer:n])
		wire = wire[n:]
	}
	return sum
}
