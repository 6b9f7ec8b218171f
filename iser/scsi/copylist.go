package scsi

import "encoding/binary"

// The parameter list of EXTENDED COPY (LID1) is a header, target descriptors and segment
// descriptors (SPC-4, 6.5). Byte offsets of the fields that are used:
//
//	header   0 list identifier, 1 its usage (bits 4-3), lengths: 2 targets, 8 segments, 12 inline data
//	target   0 E4h, 1 device type, 5 association and designator type, 7 length, 8 NAA, 29 block size
//	segment  0 02h, 1 DC (bit 1), 2 length, 4 source, 6 destination, 10 blocks, 12 and 20 their LBAs
const (
	copyHeaderLen  = 16
	copyTargetLen  = 32
	copySegmentLen = 28

	copyByDesignator = 0xE4
	copyBlockToBlock = 0x02

	listIDHeld     = 0
	listIDReserved = 1
	listIDNone     = 3

	maxCopyTargets      = 8
	maxCopySegments     = 8
	maxCopyDescriptors  = maxCopyTargets*copyTargetLen + maxCopySegments*copySegmentLen // bytes
	maxCopySegmentBytes = 32 << 20
)

var (
	faultCopyInProgress  = newFault(IllegalRequest, 0x00, 0x16)
	faultTooManyTargets  = newFault(IllegalRequest, 0x26, 0x06)
	faultTargetType      = newFault(IllegalRequest, 0x26, 0x07)
	faultTooManySegments = newFault(IllegalRequest, 0x26, 0x08)
	faultSegmentType     = newFault(IllegalRequest, 0x26, 0x09)
	faultInlineData      = newFault(IllegalRequest, 0x26, 0x0B)
	faultCopyRange       = newFault(CopyAborted, 0x00, 0x00)
	faultCopyIndex       = newFault(CopyAborted, 0x08, 0x04)
	faultCopyFailed      = newFault(CopyAborted, 0x0D, 0x01)
	faultCopyUnreachable = newFault(CopyAborted, 0x0D, 0x02)
	faultInexactSegment  = newFault(CopyAborted, 0x26, 0x0A)
)

// copyList is a checked parameter list.
type copyList struct {
	id, usage byte
	segments  []copySegment
}

type copySegment struct {
	from, to copyPlace
	bytes    uint64
}

// copyPlace is where a segment begins in its source or destination.
type copyPlace struct {
	*copyTarget
	lba uint64
}

// decodeCopyList checks the whole list, so that an invalid one copies nothing.
func (c *call) decodeCopyList(b []byte) (list copyList, f fault, ok bool) {
	if len(b) < copyHeaderLen {
		return list, faultListLength, false
	}
	list.id, list.usage = b[0], b[1]>>3&3
	targetBytes, segmentBytes := int64(binary.BigEndian.Uint16(b[2:])), int64(binary.BigEndian.Uint32(b[8:]))
	switch {
	case targetBytes+segmentBytes > int64(min(len(b)-copyHeaderLen, maxCopyDescriptors)), targetBytes%copyTargetLen != 0:
		return list, faultListLength, false
	case list.usage == listIDReserved:
		return list, invalidParameter(1, 4), false
	case binary.BigEndian.Uint32(b[12:]) != 0:
		return list, faultInlineData, false
	case targetBytes > maxCopyTargets*copyTargetLen:
		return list, faultTooManyTargets, false
	case segmentBytes > maxCopySegments*copySegmentLen:
		return list, faultTooManySegments, false
	}
	b = b[:copyHeaderLen+targetBytes+segmentBytes]
	targets, at := make([]*copyTarget, targetBytes/copyTargetLen), copyHeaderLen
	for i := range targets {
		if targets[i], f, ok = c.decodeCopyTarget(b[at:], at); !ok {
			return list, f, false
		}
		at += copyTargetLen
	}
	for ; at < len(b); at += copySegmentLen {
		s, f, ok := decodeCopySegment(b[at:], at, targets)
		if !ok {
			return list, f, false
		}
		list.segments = append(list.segments, s)
	}
	return list, fault{}, true
}

func (c *call) decodeCopyTarget(d []byte, at int) (*copyTarget, fault, bool) {
	const unitNAA = 0x03
	switch {
	case d[0] != copyByDesignator:
		return nil, faultTargetType, false
	case d[1]&0x1F != 0: // not a disk
		return nil, invalidParameter(at+1, 4), false
	case d[5]&0x3F != unitNAA || d[7] != 16:
		return nil, faultCopyUnreachable, false
	}
	t := c.findCopyTarget([16]byte(d[8:]))
	if t == nil {
		return nil, faultCopyUnreachable, false
	}
	t.Unit.mu.Lock()
	t.access = t.Unit.nexusLocked(t.nexus)
	t.Unit.mu.Unlock()
	t.Geometry = t.Unit.opt.Medium.Geometry()
	if size := binary.BigEndian.Uint32(d[28:]) & 0xFFFFFF; size != 0 && size != t.BlockSize {
		return nil, invalidParameter(at+29, -1), false
	}
	return t, fault{}, true
}

func decodeCopySegment(d []byte, at int, targets []*copyTarget) (s copySegment, f fault, ok bool) {
	const destinationCount = 0x02
	switch {
	case d[0] != copyBlockToBlock:
		return s, faultSegmentType, false
	case len(d) < copySegmentLen:
		return s, faultListLength, false
	case binary.BigEndian.Uint16(d[2:]) != copySegmentLen-4:
		return s, invalidParameter(at+2, -1), false
	}
	from, to := int(binary.BigEndian.Uint16(d[4:])), int(binary.BigEndian.Uint16(d[6:]))
	if max(from, to) >= len(targets) {
		return s, faultCopyIndex, false
	}
	s.from = copyPlace{targets[from], binary.BigEndian.Uint64(d[12:])}
	s.to = copyPlace{targets[to], binary.BigEndian.Uint64(d[20:])}
	size := s.from.BlockSize
	if d[1]&destinationCount != 0 {
		size = s.to.BlockSize
	}
	if s.bytes = uint64(binary.BigEndian.Uint16(d[10:])) * uint64(size); s.bytes > maxCopySegmentBytes {
		return s, invalidParameter(at+10, -1), false
	}
	for _, p := range []copyPlace{s.from, s.to} {
		if s.bytes%uint64(p.BlockSize) != 0 {
			return s, faultInexactSegment, false
		}
		if p.lba > p.Blocks || s.bytes/uint64(p.BlockSize) > p.Blocks-p.lba {
			return s, faultCopyRange, false
		}
	}
	return s, fault{}, true
}
