package volumelog

import (
	"cmp"
	"crypto/cipher"
	"errors"
	"slices"
	"sync"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/internal/format"
)

// Frames are adjacent frames of one object as they are stored, not yet verified.
type Frames struct {
	id     uuid.UUID
	loc    Location
	first  int
	buf    []byte   // holds the stored frames from its start on
	stored [][]byte // in buf
	key    *format.DataKey
	tables *TableCache
	thin   *thinObject // if set, stored holds the payloads

	salt [format.SaltBytes]byte // of aead
	aead cipher.AEAD
}

// split finds up to n frames in the first size bytes of the buffer. Without lengths it follows the
// prefixes of compressed frames.
func (f *Frames) split(size, n int, lengths []uint32) {
	for rest := f.buf[:size]; len(rest) > 0 && len(f.stored) < n; {
		k := format.FrameStride(f.loc)
		if lengths != nil {
			k = int(lengths[len(f.stored)])
		} else if f.loc.Compressed() && len(rest) >= format.EncodedPrefix {
			k = min(k, bodyBytes(rest)+format.FrameOverhead(f.loc.Encrypted()))
		}
		k = min(k, len(rest))
		f.stored, rest = append(f.stored, rest[:k]), rest[k:]
	}
}

// Decode verifies, decrypts and decompresses the frames within their buffer; call it once. It
// returns the payload of each, or nil for a damaged one, and the first damage, which Is
// objectstore.ErrCorrupt. There are fewer frames than requested at the end of the object.
func (f *Frames) Decode() (payloads [][]byte, damage error) {
	if f.thin != nil {
		return f.stored, nil
	}
	payloads = make([][]byte, len(f.stored))
	for i, frame := range slices.Backward(f.stored) { // a frame expands over those after it
		var err error
		if !format.IsEncoded(f.loc) {
			payloads[i], err = VerifyFrames(f.id, f.loc, f.first+i, frame)
		} else if payloads[i], err = f.decode(i, frame); err != nil {
			err = corruptf("frame %d of %s: %v", f.first+i, LogKey(f.id, f.loc.Position()), err)
			f.tables.forget(objectID{f.id, f.loc.Position()}) // the table may be at fault
		}
		damage = cmp.Or(err, damage)
	}
	return payloads, damage
}

var frameBuffers = sync.Pool{New: func() any { return new([FramePayload]byte) }}

func (f *Frames) decode(i int, frame []byte) ([]byte, error) {
	body, err := f.open(f.first+i, frame)
	if err != nil {
		return nil, err
	}
	codec := frame[3]
	if codec > format.CodecZstd || codec == format.CodecZstd && !f.loc.Compressed() {
		return nil, errors.New("unknown codec")
	}
	if f.loc.Compressed() {
		slot := f.buf[i*MaxFrameBytes:][:0:MaxFrameBytes]
		if codec == format.CodecNone {
			body = append(slot, body...)
		} else {
			input := frameBuffers.Get().(*[FramePayload]byte)
			defer frameBuffers.Put(input)
			if body, err = decompressor.DecodeAll(append(input[:0], body...), slot); err != nil {
				return nil, err
			}
		}
	}
	if len(body) == 0 || len(body) > FramePayload || len(body)%sector != 0 {
		return nil, errors.New("invalid payload length")
	}
	return body, nil
}

// open verifies an encoded frame and returns its body, decrypted in place.
func (f *Frames) open(index int, frame []byte) ([]byte, error) {
	if len(frame) < format.EncodedPrefix || len(frame) != bodyBytes(frame)+format.FrameOverhead(f.loc.Encrypted()) {
		return nil, errors.New("wrong length")
	}
	if !f.loc.Encrypted() {
		sum, end := format.NewFrameSum(f.id, f.loc.Position()), len(frame)-FrameTrailer
		if sum.Of(index, frame[:end]) != le.Uint64(frame[end:]) {
			return nil, errors.New("wrong checksum")
		}
		return frame[format.EncodedPrefix:end], nil
	}
	prefix, body := frame[:format.EncryptedPrefix], frame[format.EncryptedPrefix:]
	if salt := [format.SaltBytes]byte(prefix[format.EncryptedPrefix-format.SaltBytes:]); f.aead == nil || salt != f.salt {
		f.salt, f.aead = salt, f.key.ObjectCipher(f.id, f.loc.Position(), salt[:])
	}
	return f.aead.Open(body[:0], format.FrameNonce(index), body, prefix)
}

// join decodes the frames and moves their payloads together into dst, which may be their buffer.
func (f *Frames) join(dst []byte) ([]byte, error) {
	payloads, err := f.Decode()
	if err != nil {
		return nil, err
	}
	dst = dst[:0]
	for _, p := range payloads {
		dst = append(dst, p...)
	}
	return dst, nil
}

// decodePayload returns the payload of a whole object, which it overwrites.
func decodePayload(h *Header, object []byte, key *format.DataKey) ([]byte, error) {
	wire, n := object[int(h.HeaderBlocks)*HeaderBlock:], format.FrameCount(int(h.PayloadBytes))
	f := Frames{id: h.Volume, loc: format.PayloadStart(h), buf: wire, key: key}
	if f.loc.Compressed() {
		f.buf = make([]byte, n*MaxFrameBytes)
		copy(f.buf, wire)
	}
	f.split(len(wire), n, h.FrameLengths)
	payload, err := f.join(f.buf)
	if err == nil && uint64(len(payload)) != h.PayloadBytes {
		return nil, corruptf("%s has %d bytes of payload instead of %d", LogKey(h.Volume, h.Position()), len(payload), h.PayloadBytes)
	}
	return payload, err
}
