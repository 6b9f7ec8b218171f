package volumelog

import "cmp"

// The fields and sections that format 3 adds to a header. doc.go draws them.
const (
	storedAt     = 464
	contentSumAt = 472
	saltAt       = 480

	frameLengthBytes = 4
	sourceBytes      = 24
)

// extentsAt returns the offset of the extents in the encoded header.
func (h *Header) extentsAt() int {
	if h.Format < Format3 {
		return headerFixed
	}
	return extendedFixed + len(h.FrameLengths)*frameLengthBytes
}

// encodedBytes returns the shortest length of the encoded header.
func (h *Header) encodedBytes() int {
	n := h.extentsAt() + len(h.Extents)*extentBytes + len(h.Sources)*sourceBytes + recordsBytes(withTable(h.Records, h.Snapshots))
	return (n + HeaderBlock - 1) / HeaderBlock * HeaderBlock
}

// start returns the location of the first byte of the payload.
func (h *Header) start() Location {
	l := Location{Epoch: h.Epoch, Seq: h.Seq, HeaderBlocks: h.HeaderBlocks}
	if h.Features&FeatureCompressed != 0 {
		l.HeaderBlocks |= locationCompressed
	}
	if h.Features&FeatureEncrypted != 0 {
		l.HeaderBlocks |= locationEncrypted
	}
	return l
}

func (h *Header) validateExtended() error {
	switch {
	case h.Format > Format3 || h.Format < Format3 && (h.Features != 0 || len(h.Records) > 0 || h.Snapshots != nil):
		return invalidf("format %d with features %#x and %d records", h.Format, uint64(h.Features), len(h.Records))
	case h.encodedBytes() > MaxHeader:
		return invalidf("header of %d bytes", h.encodedBytes())
	case h.Stored > h.Seq:
		return invalidf("object %d has the stored watermark %d", h.Seq, h.Stored)
	case len(h.Sources) != 0 && len(h.Sources) != len(h.Extents):
		return invalidf("%d of %d extents are relocated", len(h.Sources), len(h.Extents))
	}
	for i, from := range h.Sources {
		if err := from.validate(); err != nil {
			return err
		}
		if e := h.Extents[i]; e.Kind == ExtentZero || e.LSN >= h.FirstLSN || !from.Position().Before(h.Position()) {
			return invalidf("%v extent with LSN %d is relocated from %v", e.Kind, e.LSN, from.Position())
		}
	}
	return cmp.Or(h.Snapshots.validate(h.Position(), h.LastLSN), validateRecords(h.Records), h.validateRangeFence())
}

// encodeExtended adds the format 3 fields and sections to an encoded header.
func (h *Header) encodeExtended(dst []byte) {
	le.PutUint32(dst[8:], Format3)
	le.PutUint64(dst[featuresAt:], uint64(h.Features))
	copy(dst[macAt:], h.signature.mac[:])
	le.PutUint32(dst[keyIDAt:], h.KeyID)
	le.PutUint32(dst[recordBytesAt:], uint32(recordsBytes(withTable(h.Records, h.Snapshots))))
	le.PutUint64(dst[storedAt:], h.Stored)
	le.PutUint64(dst[contentSumAt:], h.contentSum)
	copy(dst[saltAt:], h.Salt[:])
	for i, n := range h.FrameLengths {
		le.PutUint32(dst[extendedFixed+i*frameLengthBytes:], n)
	}
	b := dst[:h.extentsAt()+len(h.Extents)*extentBytes]
	for _, from := range h.Sources {
		b = le.AppendUint64(b, from.Epoch)
		b = le.AppendUint64(b, from.Seq)
		b = le.AppendUint32(b, from.Sector)
		b = le.AppendUint32(b, uint32(from.HeaderBlocks))
	}
	appendRecords(b, withTable(h.Records, h.Snapshots))
	if h.key != nil {
		h.signature = h.key.sign(dst)
	}
}

// decodeExtended decodes the format 3 fields and the frame lengths.
func (h *Header) decodeExtended(b []byte) (err error) {
	if h.Features, h.KeyID, err = decodeFeatures(b, FeatureCompressed|FeatureEncrypted|FeatureRelocation|FeatureRangeFence); err != nil {
		return err
	}
	h.Format, h.Salt = Format3, [saltBytes]byte(b[saltAt:])
	h.Stored, h.contentSum = le.Uint64(b[storedAt:]), le.Uint64(b[contentSumAt:])
	if h.Features&FeatureCompressed != 0 {
		h.FrameLengths, err = decodeFrameLengths(b)
	}
	return err
}

// decodeFrameLengths reads the frame table from the start of a header, which need not be complete.
func decodeFrameLengths(b []byte) ([]uint32, error) {
	if len(b) < extendedFixed || Features(le.Uint64(b[featuresAt:]))&FeatureCompressed == 0 {
		return nil, corruptf("the header has no frame table")
	}
	payload := le.Uint64(b[136:])
	if payload > MaxPayload || extendedFixed+frameCount(int(payload))*frameLengthBytes > len(b) {
		return nil, corruptf("the frame table for %d bytes does not fit the header", payload)
	}
	lengths := make([]uint32, frameCount(int(payload)))
	for i := range lengths {
		lengths[i] = le.Uint32(b[extendedFixed+i*frameLengthBytes:])
		if lengths[i] == 0 || lengths[i] > MaxFrameBytes {
			return nil, corruptf("frame %d has %d bytes", i, lengths[i])
		}
	}
	return lengths, nil
}

// decodeSections decodes what follows the extents of the header b, and returns the padding.
func (h *Header) decodeSections(b []byte, extents int) (rest []byte, err error) {
	rest = b[h.extentsAt()+extents*extentBytes:]
	if h.Format < Format3 {
		return rest, nil
	}
	if h.KeyID != 0 {
		h.signature = signatureOf(b)
	}
	if h.Features&FeatureRelocation != 0 {
		h.Sources = make([]Location, extents)
	}
	for i := range h.Sources {
		if len(rest) < sourceBytes || le.Uint16(rest[22:]) != 0 {
			return nil, corruptf("source of extent %d is invalid", i)
		}
		h.Sources[i] = Location{Epoch: le.Uint64(rest), Seq: le.Uint64(rest[8:]), Sector: le.Uint32(rest[16:]), HeaderBlocks: le.Uint16(rest[20:])}
		rest = rest[sourceBytes:]
	}
	n := int64(le.Uint32(b[recordBytesAt:]))
	if n > int64(len(rest)) {
		return nil, corruptf("%d bytes of records in a header of %d", n, len(b))
	}
	h.Records, h.Snapshots, err = decodeRecords(rest[:n])
	return rest[n:], err
}

// setKey makes h the header of an encrypted object, unless key is nil.
func (h *Header) setKey(key *dataKey) {
	if key != nil {
		h.Format, h.KeyID, h.key = Format3, key.id, key
		h.Features |= FeatureEncrypted
	}
}
