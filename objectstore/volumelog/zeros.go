package volumelog

import (
	"bytes"

	"github.com/isergate/isergate/objectstore/internal/format"
)

const (
	zeroBlock = 4096
	// minZeroRun is the shortest run of zeros that splits an extent. Shorter ones cost less when
	// compressed than as map entries.
	minZeroRun = 32 << 10
)

var zeroBytes [zeroBlock]byte

// payloadAt returns up to n bytes of payload from at on; it stops at the end of the frame.
func (b *Builder) payloadAt(at, n uint64) []byte {
	from := uint64(b.header) + at/FramePayload*FrameBytes + at%FramePayload
	return b.buf[from : from+min(n, FramePayload-at%FramePayload)]
}

func (b *Builder) allZero(at, n uint64) bool {
	for end := at + n; at < end; {
		p := b.payloadAt(at, min(end-at, zeroBlock))
		if !bytes.Equal(p, zeroBytes[:len(p)]) {
			return false
		}
		at += uint64(len(p))
	}
	return true
}

// dropZeros replaces payload that is all zeros by zero extents, and closes the gaps.
func (b *Builder) dropZeros() {
	if len(b.extents) > MaxExtents/2 {
		return // the header may have no room for more
	}
	split := b.spare[:0]
	for _, e := range b.extents {
		split = b.appendSplit(split, e)
	}
	b.extents, b.spare = split, b.extents
	var used uint64
	for i := range b.extents {
		e := &b.extents[i]
		n := format.PayloadBytes(e.Kind, e.Length, e.BlockLength)
		if n == 0 {
			continue
		}
		for done := uint64(0); done < n && e.Payload != used; {
			done += uint64(copy(b.payloadAt(used+done, n-done), b.payloadAt(e.Payload+done, n-done)))
		}
		e.Payload = used
		used += n
	}
	if int(used) != b.used {
		b.used, b.sealed, b.sealedSum = int(used), 0, 0
	}
}

// appendSplit appends e to list, with its runs of zeros as extents of their own.
func (b *Builder) appendSplit(list []Extent, e Extent) []Extent {
	if b.allZero(e.Payload, format.PayloadBytes(e.Kind, e.Length, e.BlockLength)) {
		return append(list, Extent{Kind: ExtentZero, LSN: e.LSN, Offset: e.Offset, Length: e.Length})
	}
	if e.Kind != ExtentData {
		return append(list, e)
	}
	var done uint64
	dataUntil := func(end uint64) {
		if end > done {
			list = append(list, Extent{Kind: ExtentData, LSN: e.LSN, Offset: e.Offset + done, Length: end - done, Payload: e.Payload + done})
		}
	}
	for at := (zeroBlock - e.Offset%zeroBlock) % zeroBlock; at+minZeroRun <= e.Length; at += zeroBlock {
		start := at
		for at+zeroBlock <= e.Length && b.allZero(e.Payload+at, zeroBlock) {
			at += zeroBlock
		}
		if at-start >= minZeroRun {
			dataUntil(start)
			list = append(list, Extent{Kind: ExtentZero, LSN: e.LSN, Offset: e.Offset + start, Length: at - start})
			done = at
		}
	}
	dataUntil(e.Length)
	return list
}
