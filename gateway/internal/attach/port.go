package attach

import "github.com/isergate/isergate/iser/scsi"

// ISIDs by which initiators are recognized (RFC 7143, 11.12.5).
const (
	isidOpenISCSI = 0x00023D_000000  // followed by the session number
	isidLibiscsi  = 0x80_000000_0000 // with three random bytes in the middle
	isidIPXE      = 0x40002723_0000  // followed by two random bytes
)

// port is an initiator's name and ISID.
type port struct {
	initiator string
	isid      uint64
}

func portOf(n scsi.Nexus) port {
	p := port{initiator: n.InitiatorName}
	for _, b := range n.ISID {
		p.isid = p.isid<<8 | uint64(b)
	}
	return p
}

// lasting returns the part of a port that survives a reconnect. libiscsi and iPXE draw a new ISID
// for each connection, and then resume I/O without identifying the disk.
func (p port) lasting() port {
	switch {
	case p.isid&^0x00_FFFFFF_0000 == isidLibiscsi:
		p.isid = isidLibiscsi
	case p.isid&^0xFFFF == isidIPXE:
		p.isid = isidIPXE
	}
	return p
}

// changesISID reports whether p is what lasting returns for such an initiator.
func (p port) changesISID() bool { return p.isid == isidLibiscsi || p.isid == isidIPXE }

// transient reports whether the port ends with its connection.
func (p port) transient() bool { return p != p.lasting() }

// mayBeNew reports whether READ CAPACITY from an unknown port is taken for an attach. Boot firmware
// sends nothing else. Linux always scans, and also reads the capacity of a device that it has.
func (p port) mayBeNew() bool { return p.isid&^0xFFFFFF != isidOpenISCSI }
