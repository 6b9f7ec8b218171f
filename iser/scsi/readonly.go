package scsi

import (
	"bytes"
	"context"
)

// MapReadOnly is Map for a LUN that refuses writes, MODE SELECT and reservations with WRITE
// PROTECTED. Other LUNs of the same unit are not affected.
func (v *Inventory) MapReadOnly(number uint16, u *LogicalUnit) error {
	return v.Add(LUN{Number: number, Unit: u, ReadOnly: true})
}

// affectsOthers reports whether a command changes data, or how other initiators may use the unit.
func (c *call) affectsOthers() bool {
	switch c.op.opcode {
	case 0x16, 0x56: // RESERVE
		return true
	case 0x1B: // START STOP UNIT
		return c.unit.opt.Removable
	case opExtendedCopy: // its writes are checked at their destination
		return false
	}
	return EffectOf(c.cdb, nil).Kind != EffectNone
}

// forOwner returns the command to forward. The owner does not know that the LUN is read-only, so
// this node sets the WP bit in its mode data.
func (c *call) forOwner() *Command {
	const readCapacity10, modeSense10 = 0x25, 0x5A
	if c.op.readsCapacity() {
		return &Command{CDB: c.cdb, Attribute: c.attr, Data: ownerCapacity{c.cmd.Data, c.unit, c.op.opcode != readCapacity10}}
	}
	if !c.readOnly || !c.op.sensesMode() {
		return c.cmd
	}
	data := protectedModeData{c.cmd.Data, 2}
	if c.op.opcode == modeSense10 {
		data.at = 3
	}
	return &Command{CDB: c.cdb, Attribute: c.attr, Data: data}
}

type protectedModeData struct {
	Data
	at int64 // of the device-specific parameter
}

func (d protectedModeData) Send(ctx context.Context, from [][]byte, off int64) error {
	b := bytes.Join(from, nil)
	if i := d.at - off; i >= 0 && i < int64(len(b)) {
		b[i] |= headerWP
	}
	return d.Data.Send(ctx, [][]byte{b}, off)
}
