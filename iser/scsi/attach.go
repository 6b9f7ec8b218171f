package scsi

import (
	"context"
	"encoding/binary"
)

// Attachment says which disk an initiator expects at a LUN.
type Attachment uint8

// Attachments.
const (
	// AttachedHere: it expects the disk that is mapped now.
	AttachedHere Attachment = iota
	// AttachedUnknown: it may be new, so reading the capacity is enough to attach the disk.
	AttachedUnknown
	// AttachedElsewhere: it may expect an earlier disk, and has to scan the LUN.
	AttachedElsewhere
)

// AttachTracker remembers which disk each initiator attached at one LUN. Initiators address a disk
// by its number, and no unit attention makes them check that it is still the same one. Methods may
// be called concurrently and may wait. They are not called again once a session has attached.
type AttachTracker interface {
	// Attachment is called for a session's first command that is not part of discovery.
	Attachment(ctx context.Context, n Nexus) Attachment
	// Attach records that the initiator has identified the disk.
	Attach(ctx context.Context, n Nexus)
	// Refused reports the first refused command of a session.
	Refused(n Nexus)
}

// attachState follows a session until it has attached the disk at its LUN.
type attachState struct {
	tracker AttachTracker // nil: nothing is refused
	done    bool
	looked  bool // known is set
	known   Attachment
	refused bool
	scan    scan
}

// scan recognizes a host that is creating a disk device: it sends a standard INQUIRY, and later
// READ CAPACITY. Tools send parts of that sequence through an existing device. DESIGN.md lists them.
type scan struct {
	begun            bool
	serial, identity bool // VPD pages read since
}

// inquiry follows an INQUIRY command.
func (s *scan) inquiry(cdb []byte) {
	const (
		headerLength = 4   // Linux reads the header of a page first
		scsiIDLength = 254 // udev runs scsi_id whenever a device changes
	)
	page, length := cdb[2], binary.BigEndian.Uint16(cdb[3:])
	switch {
	case cdb[1]&1 == 0:
		*s = scan{begun: length != scsiIDLength}
	case length <= headerLength:
	case page == vpdSerial && s.serial: // another program, such as a rescan after sg_inq
		*s = scan{}
	case page == vpdSerial:
		s.serial = true
	case page == vpdIdentity:
		s.identity = true
	}
}

// complete reports whether READ CAPACITY would end a scan. sg_inq reads the serial number alone.
func (s *scan) complete() bool { return s.begun && (s.identity || !s.serial) }

// discovers reports whether a command only describes the LUN or the path, so anyone may send it.
func (o *operation) discovers() bool { return o.has(pathOnly) && o.opcode != opExtendedCopy }

// probes reports whether initiators send a harmless command before READ CAPACITY.
func (o *operation) probes() bool {
	switch o.opcode {
	case 0x00, 0x1A, 0x5A, 0x4D: // TEST UNIT READY, MODE SENSE, LOG SENSE
		return true
	}
	return false
}

func (o *operation) readsCapacity() bool { return o.opcode == 0x25 || o.opcode == 0x9E && o.sa == 0x10 }

// lockNexus locks the unit, and returns what nexusLocked does. stale means that the initiator may
// expect another disk at this LUN, so the command must be refused.
func (c *call) lockNexus(ctx context.Context) (st *nexusState, stale bool) {
	c.unit.mu.Lock()
	st = c.nexusLocked()
	if st == nil || st.attach.done || st.attach.tracker == nil || c.op == nil {
		return st, false
	}
	stale = !c.screenLocked(ctx, &st.attach)
	if c.nexusLocked() != st {
		return nil, false
	}
	return st, stale
}

// screenLocked reports whether a session that has not attached the disk may run the command. It
// releases the unit's lock while it calls the tracker.
func (c *call) screenLocked(ctx context.Context, a *attachState) bool {
	unlocked := func(f func()) {
		c.unit.mu.Unlock()
		defer c.unit.mu.Lock()
		f()
	}
	if c.op.discovers() {
		if _, valid := c.op.checkCDB(c.cdb); valid && c.op.opcode == opInquiry {
			a.scan.inquiry(c.cdb)
		}
		return true
	}
	if !a.looked {
		var known Attachment
		unlocked(func() { known = a.tracker.Attachment(ctx, c.nexus) })
		a.looked, a.known, a.done = true, known, a.done || known == AttachedHere
	}
	switch {
	case a.done:
		return true
	case c.op.readsCapacity() && (a.scan.complete() || a.known == AttachedUnknown && !a.refused):
		unlocked(func() { a.tracker.Attach(ctx, c.nexus) })
		a.done = true
		return true
	case c.op.probes() && (a.scan.begun || !a.refused): // failing them later keeps a multipath path down
		return true
	}
	a.scan = scan{}
	if !a.refused {
		a.refused = true
		unlocked(func() { a.tracker.Refused(c.nexus) })
	}
	return false
}
