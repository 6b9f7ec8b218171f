package format

import (
	"cmp"
	"math"

	"github.com/isergate/isergate/objectstore/internal/request"
)

// The fields and sections that format 3 adds to a header. volumelog/doc.go draws them.
const (
	storedAt     = 464
	contentSumAt = 472
	saltAt       = 480

	FrameLengthBytes = 4
	sourceBytes      = 24
)

// extentsAt returns the offset of the extents in the encoded header.
func (h *Header) extentsAt() int {
	if h.Format < Format3 {
		return HeaderFixed
	}
	return ExtendedFixed + len(h.FrameLengths)*FrameLengthBytes
}

// EncodedHeaderBytes returns the shortest length of the encoded header.
func EncodedHeaderBytes(h *Header) int {
	n := h.extentsAt() + len(h.Extents)*ExtentBytes + len(h.Sources)*sourceBytes + RecordsBytes(WithTable(h.Records, h.Snapshots))
	return (n + HeaderBlock - 1) / HeaderBlock * HeaderBlock
}

// PayloadStart returns the location of the first byte of the payload.
func PayloadStart(h *Header) Location {
	l := Location{Epoch: h.Epoch, Seq: h.Seq, HeaderBlocks: h.HeaderBlocks}
	if h.Features&FeatureCompressed != 0 {
		l.HeaderBlocks |= LocationCompressed
	}
	if h.Features&FeatureEncrypted != 0 {
		l.HeaderBlocks |= LocationEncrypted
	}
	return l
}

func (h *Header) validateExtended() error {
	switch {
	case h.Format > Format3 || h.Format < Format3 && (h.Features != 0 || len(h.Records) > 0 || h.Snapshots != nil):
		return Invalidf("format %d with features %#x and %d records", h.Format, uint64(h.Features), len(h.Records))
	case EncodedHeaderBytes(h) > MaxHeader:
		return Invalidf("header of %d bytes", EncodedHeaderBytes(h))
	case h.Stored > h.Seq:
		return Invalidf("object %d has the stored watermark %d", h.Seq, h.Stored)
	case len(h.Sources) != 0 && len(h.Sources) != len(h.Extents):
		return Invalidf("%d of %d extents are relocated", len(h.Sources), len(h.Extents))
	}
	for i, from := range h.Sources {
		if err := ValidateLocation(from); err != nil {
			return err
		}
		if e := h.Extents[i]; e.Kind == ExtentZero || e.LSN >= h.FirstLSN || !from.Position().Before(h.Position()) {
			return Invalidf("%v extent with LSN %d is relocated from %v", e.Kind, e.LSN, from.Position())
		}
	}
	return cmp.Or(h.Snapshots.validate(h.Position(), h.LastLSN), validateRecords(h.Records), h.validateRangeFence())
}

// encodeExtended adds the format 3 fields and sections to an encoded header.
func (h *Header) encodeExtended(dst []byte) {
	le.PutUint32(dst[8:], Format3)
	le.PutUint64(dst[FeaturesAt:], uint64(h.Features))
	copy(dst[MACAt:], h.sealing.Signature.mac[:])
	le.PutUint32(dst[keyIDAt:], h.KeyID)
	le.PutUint32(dst[RecordBytesAt:], uint32(RecordsBytes(WithTable(h.Records, h.Snapshots))))
	le.PutUint64(dst[storedAt:], h.Stored)
	le.PutUint64(dst[contentSumAt:], h.sealing.ContentSum)
	copy(dst[saltAt:], h.Salt[:])
	for i, n := range h.FrameLengths {
		le.PutUint32(dst[ExtendedFixed+i*FrameLengthBytes:], n)
	}
	b := dst[:h.extentsAt()+len(h.Extents)*ExtentBytes]
	for _, from := range h.Sources {
		b = le.AppendUint64(b, from.Epoch)
		b = le.AppendUint64(b, from.Seq)
		b = le.AppendUint32(b, from.Sector)
		b = le.AppendUint32(b, uint32(from.HeaderBlocks))
	}
	appendRecords(b, WithTable(h.Records, h.Snapshots))
	if h.sealing.Key != nil {
		h.sealing.Signature = h.sealing.Key.sign(dst)
	}
}

// decodeExtended decodes the format 3 fields and the frame lengths.
func (h *Header) decodeExtended(b []byte) (err error) {
	if h.Features, h.KeyID, err = decodeFeatures(b, FeatureCompressed|FeatureEncrypted|FeatureRelocation|FeatureRangeFence); err != nil {
		return err
	}
	h.Format, h.Salt = Format3, [SaltBytes]byte(b[saltAt:])
	h.Stored, h.sealing.ContentSum = le.Uint64(b[storedAt:]), le.Uint64(b[contentSumAt:])
	if h.Features&FeatureCompressed != 0 {
		h.FrameLengths, err = DecodeFrameLengths(b)
	}
	return err
}

// DecodeFrameLengths reads the frame table from the start of a header, which need not be complete.
func DecodeFrameLengths(b []byte) ([]uint32, error) {
	if len(b) < ExtendedFixed || Features(le.Uint64(b[FeaturesAt:]))&FeatureCompressed == 0 {
		return nil, request.Corruptf("the header has no frame table")
	}
	payload := le.Uint64(b[136:])
	if payload > MaxPayload || ExtendedFixed+FrameCount(int(payload))*FrameLengthBytes > len(b) {
		return nil, request.Corruptf("the frame table for %d bytes does not fit the header", payload)
	}
	lengths := make([]uint32, FrameCount(int(payload)))
	for i := range lengths {
		lengths[i] = le.Uint32(b[ExtendedFixed+i*FrameLengthBytes:])
		if lengths[i] == 0 || lengths[i] > MaxFrameBytes {
			return nil, request.Corruptf("frame %d has %d bytes", i, lengths[i])
		}
	}
	return lengths, nil
}

// decodeSections decodes what follows the extents of the header b, and returns the padding.
func (h *Header) decodeSections(b []byte, extents int) (rest []byte, err error) {
	rest = b[h.extentsAt()+extents*ExtentBytes:]
	if h.Format < Format3 {
		return rest, nil
	}
	if h.KeyID != 0 {
		h.sealing.Signature = signatureOf(b)
	}
	if h.Features&FeatureRelocation != 0 {
		h.Sources = make([]Location, extents)
	}
	for i := range h.Sources {
		if len(rest) < sourceBytes || le.Uint16(rest[22:]) != 0 {
			return nil, request.Corruptf("source of extent %d is invalid", i)
		}
		h.Sources[i] = Location{Epoch: le.Uint64(rest), Seq: le.Uint64(rest[8:]), Sector: le.Uint32(rest[16:]), HeaderBlocks: le.Uint16(rest[20:])}
		rest = rest[sourceBytes:]
	}
	n := int64(le.Uint32(b[RecordBytesAt:]))
	if n > int64(len(rest)) {
		return nil, request.Corruptf("%d bytes of records in a header of %d", n, len(b))
	}
	h.Records, h.Snapshots, err = decodeRecords(rest[:n])
	return rest[n:], err
}

// SetKey makes h the header of an encrypted object, unless key is nil.
func SetKey(h *Header, key *DataKey) {
	if key != nil {
		h.Format, h.KeyID, h.sealing.Key = Format3, key.ID, key
		h.Features |= FeatureEncrypted
	}
}

const MaxEpochJump = 1 << 20 // epochs that one call closes at most

// RecordNextEpoch holds the first epoch that a range fence leaves open, in 8 bytes. Readers
// that would ignore it stop at FeatureRangeFence.
const RecordNextEpoch = RecordOptional | 1

// NextEpoch returns the epoch in which the log continues after the fence h.
func NextEpoch(h *Header) uint64 {
	if h.Features&FeatureRangeFence != 0 {
		return le.Uint64(h.Records[0].Data)
	}
	return h.Epoch + 1
}

func (h *Header) validateRangeFence() error {
	switch {
	case h.Features&FeatureRangeFence == 0:
	case h.Kind != KindFence || h.Seq != 0 || len(h.Records) == 0 || h.Records[0].Type != RecordNextEpoch || len(h.Records[0].Data) != 8:
		return Invalidf("%v object %v is not a range fence", h.Kind, h.Position())
	case NextEpoch(h) <= h.Epoch || NextEpoch(h)-h.Epoch > MaxEpochJump || NextEpoch(h) >= math.MaxUint64-1:
		return Invalidf("fence from epoch %d to %d", h.Epoch, NextEpoch(h))
	}
	return nil
}

func TotalBytes(lengths []uint32) (total int64) {
	for _, n := range lengths {
		total += int64(n)
	}
	return total
}
