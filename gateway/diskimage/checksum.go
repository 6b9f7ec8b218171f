package diskimage

import (
	"context"
	"crypto/subtle"
	"encoding/hex"
	"errors"

	"github.com/zeebo/xxh3"
)

// checksum identifies the content of a disk, whichever files hold it, so it survives a merge with
// qemu-img. It is the XOR of the disk's size and of this term for each sector that is not zero:
//
//	XXH3-128(XXH3-128(sector) | byte offset: 8)
//
// All numbers are big-endian. Toggling a term twice removes it, so an incremental export derives its
// checksum from the earlier one and the changed sectors alone. It detects accidents, not forgery.
type checksum [16]byte

func (s checksum) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, s[:]), nil }

func (s *checksum) UnmarshalText(text []byte) error {
	if len(text) != hex.EncodedLen(len(s)) {
		return errors.New("the checksum has the wrong length")
	}
	_, err := hex.Decode(s[:], text)
	return err
}

func (s *checksum) toggleSize(size int64) { be.PutUint64(s[8:], be.Uint64(s[8:])^uint64(size)) }

// toggle adds or removes the sectors of a chunk.
func (s *checksum) toggle(c Chunk) {
	var placed [24]byte
	for at := 0; at < len(c.Data); at += sector {
		data := c.Data[at:min(at+sector, len(c.Data))]
		if isZero(data) {
			continue
		}
		*(*[16]byte)(placed[:]) = xxh3.Hash128(data).Bytes()
		be.PutUint64(placed[16:], uint64(c.Offset)+uint64(at))
		term := xxh3.Hash128(placed[:]).Bytes()
		subtle.XORBytes(s[:], s[:], term[:])
	}
}

// toggleRange adds or removes the sectors of a disk from off to end. It reads them into buf.
func (s *checksum) toggleRange(ctx context.Context, disk chain, off, end int64, buf []byte) error {
	for end = min(end, disk.Size()); off < end && ctx.Err() == nil; {
		l, n, err := disk.find(off)
		if l != nil {
			n = min(n, end-off, int64(len(buf)))
			err = l.read(buf[:n], off)
			s.toggle(Chunk{off, buf[:n]})
		}
		if err != nil {
			return err
		}
		off += n
	}
	return context.Cause(ctx)
}

// checksumOf reads all data of a disk. report, if set, is called with the offset reached.
func checksumOf(ctx context.Context, disk chain, report func(offset int64)) (s checksum, err error) {
	const step = 256 << 20
	s.toggleSize(disk.Size())
	buf := make([]byte, MaxChunk)
	for off := int64(0); off < disk.Size() && err == nil; {
		end := off + min(step, disk.Size()-off)
		err = s.toggleRange(ctx, disk, off, end, buf)
		if off = end; report != nil {
			report(off)
		}
	}
	return s, err
}

// withOverlay returns the checksum of an overlay on base, whose checksum is s. It reads only the
// ranges that the overlay replaces.
func (s checksum) withOverlay(ctx context.Context, overlay layer, base chain) (checksum, error) {
	s.toggleSize(base.Size())
	s.toggleSize(overlay.Size())
	buf, top := make([]byte, MaxChunk), chain{overlay}
	for off := int64(0); off < overlay.Size(); {
		state, n, err := overlay.status(off)
		end := min(off+n, overlay.Size())
		if err == nil && state != absent {
			err = s.toggleRange(ctx, base, off, end, buf)
		}
		if err == nil && state == stored {
			err = s.toggleRange(ctx, top, off, end, buf)
		}
		if err != nil {
			return s, err
		}
		off = end
	}
	err := s.toggleRange(ctx, base, overlay.Size(), base.Size(), buf) // what a smaller overlay cuts off
	return s, err
}
