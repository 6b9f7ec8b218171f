package scsi

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
)

// Linux keeps what it learns when it scans a disk. If READ CAPACITY fails, the disk gets the size 0.
// If MODE SENSE fails, it counts as writable and write-through, and gets no flushes. A node that
// cannot reach the owner therefore answers both commands itself.

func (o *operation) sensesMode() bool { return o.opcode == 0x1A || o.opcode == 0x5A }

// answersWithoutOwner reports whether this node runs a command whose forwarding ended with err.
func (c *call) answersWithoutOwner(err error) bool {
	describesDisk := c.op.readsCapacity() || c.op.sensesMode()
	noOwner := errors.Is(err, ErrNotReady) || errors.Is(err, ErrBusy)
	return describesDisk && noOwner
}

// prepareUnconfirmed adapts the geometry of a command that runs without the owner. The capacity is
// never below one that the owner has reported through this node.
func (c *call) prepareUnconfirmed() {
	u := c.unit
	u.mu.Lock()
	c.geometry.Blocks = max(c.geometry.Blocks, u.ownerBlocks)
	u.mu.Unlock()
	if c.op.readsCapacity() && u.opt.UnconfirmedCapacity != nil {
		u.opt.UnconfirmedCapacity(c.nexus, c.geometry.Blocks)
	}
}

// ownerCapacity is the Data of a forwarded READ CAPACITY. It notes the owner's answer.
type ownerCapacity struct {
	Data
	unit *LogicalUnit
	long bool // READ CAPACITY(16)
}

func (d ownerCapacity) Send(ctx context.Context, from [][]byte, off int64) error {
	if b := bytes.Join(from, nil); off == 0 && len(b) >= 8 {
		last := binary.BigEndian.Uint64(b)
		if !d.long {
			last >>= 32
		}
		d.unit.mu.Lock()
		d.unit.ownerBlocks = max(d.unit.ownerBlocks, last+1)
		d.unit.mu.Unlock()
	}
	return d.Data.Send(ctx, from, off)
}
