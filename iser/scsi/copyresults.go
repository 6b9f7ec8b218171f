package scsi

import (
	"context"
	"encoding/binary"
	"math/bits"
	"sync/atomic"
)

// Values of COPY MANAGER STATUS.
const (
	copyRunning   = 0
	copySucceeded = 1
	copyFailed    = 2
)

// concurrentCopies is what initiators are told. Only the command window limits them.
const concurrentCopies = 32

// copyStatus is the progress of one EXTENDED COPY.
type copyStatus struct{ state, segments, bytes atomic.Uint32 }

func (s *copyStatus) finish(res Result) {
	if res.Status == Good {
		s.state.Store(copySucceeded)
	} else {
		s.state.Store(copyFailed)
	}
}

// trackCopy keeps a status under its list identifier, and reports false if that is in use. An
// identifier without held results may repeat: QEMU gives all its concurrent copies the same one.
func (c *call) trackCopy(list copyList, status *copyStatus) bool {
	c.unit.mu.Lock()
	defer c.unit.mu.Unlock()
	st := c.unit.nexusLocked(c.nexus)
	if st == nil || list.usage == listIDNone {
		return true
	}
	if old := st.copies[list.id]; old != nil && old.state.Load() == copyRunning && list.usage == listIDHeld {
		return false
	}
	if st.copies == nil {
		st.copies = make(map[byte]*copyStatus)
	}
	st.copies[list.id] = status
	return true
}

// receiveCopyStatus is RECEIVE COPY RESULTS, COPY STATUS.
func receiveCopyStatus(ctx context.Context, c *call) Result {
	var s *copyStatus
	c.unit.mu.Lock()
	if st := c.unit.nexusLocked(c.nexus); st != nil {
		s = st.copies[c.cdb[2]]
	}
	c.unit.mu.Unlock()
	if s == nil {
		return c.fail(invalidCDB(2, -1))
	}
	b := []byte{3: 8, 4: byte(s.state.Load()), 6: byte(s.segments.Load()), 7: 0} // the unit is bytes
	return c.reply(ctx, binary.BigEndian.AppendUint32(b, s.bytes.Load()), int64(binary.BigEndian.Uint32(c.cdb[10:])))
}

// receiveCopyParameters is RECEIVE COPY RESULTS, OPERATING PARAMETERS.
func receiveCopyParameters(ctx context.Context, c *call) Result {
	b := []byte{
		3: 42, 4: 1, // SNLID
		9: maxCopyTargets, 11: maxCopySegments,
		35: concurrentCopies, 36: concurrentCopies, 37: c.unit.blockShift(),
		43: 2, 44: copyBlockToBlock, 45: copyByDesignator,
	}
	binary.BigEndian.PutUint32(b[12:], maxCopyDescriptors)
	binary.BigEndian.PutUint32(b[16:], maxCopySegmentBytes)
	return c.reply(ctx, b, int64(binary.BigEndian.Uint32(c.cdb[10:])))
}

func (u *LogicalUnit) blockShift() byte {
	return byte(bits.TrailingZeros32(u.opt.Medium.Geometry().BlockSize))
}

// thirdPartyCopy is VPD page 8Fh without its header.
func (u *LogicalUnit) thirdPartyCopy() (page []byte) {
	add := func(kind uint16, body ...byte) {
		page = append(append(page, byte(kind>>8), byte(kind), 0, byte(len(body))), body...)
	}
	parameters := [28]byte{5: maxCopyTargets, 7: maxCopySegments}
	binary.BigEndian.PutUint32(parameters[8:], maxCopyDescriptors)
	general := [32]byte{3: concurrentCopies, 7: concurrentCopies, 12: u.blockShift()}
	binary.BigEndian.PutUint32(general[8:], maxCopySegmentBytes)

	add(0x0001, 7, 0x83, 1, 0x00, 0x84, 2, 0x00, 0x03) // opcodes and their service actions
	add(0x0004, parameters[:]...)
	add(0x0008, 2, copyBlockToBlock, copyByDesignator, 0)
	add(0x000C, 0, 0, 0, 0) // no predefined target descriptor IDs
	add(0x8001, general[:]...)
	return page
}
