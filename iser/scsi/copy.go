package scsi

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"
	"sync"
)

// copyTarget is a logical unit as the issuer of a copy reaches it.
type copyTarget struct {
	LUN
	Geometry
	nexus  Nexus
	access *nexusState
}

// nexusLocked returns the state of the command's nexus, or nil if that has ended. A copy, or a
// command that has waited, does not continue on a later mapping or login, whose rights may differ.
func (c *call) nexusLocked() *nexusState {
	st := c.unit.nexusLocked(c.nexus)
	if c.cmd.nested && st != c.cmd.access || c.waited && st != c.beforeWait {
		return nil
	}
	return st
}

// findCopyTarget looks for a unit at the issuer's target, and then at its other sessions' targets.
func (c *call) findCopyTarget(naa [16]byte) *copyTarget {
	if c.unit.name.Load().naa == naa {
		return &copyTarget{LUN: LUN{Unit: c.unit, ReadOnly: c.readOnly}, nexus: c.nexus}
	}
	if c.inv == nil {
		return nil
	}
	if l, ok := c.inv.byNAA(naa); ok {
		return &copyTarget{LUN: l, nexus: c.nexus}
	}
	if c.inv.peers == nil {
		return nil
	}
	var found *copyTarget
	for _, other := range c.inv.peers.CopyPeers(c.nexus) {
		if l, ok := other.byNAA(naa); ok && (found == nil || found.ReadOnly) {
			if n, ok := other.nexusOf(c.nexus); ok {
				found = &copyTarget{LUN: l, nexus: n}
			}
		}
	}
	return found
}

// Peers extends EXTENDED COPY to other targets. It may be called concurrently.
type Peers interface {
	// CopyPeers returns, in a stable order, the other inventories that the credentials of a
	// session give access to. A copy uses only those that its initiator is logged in to.
	CopyPeers(Nexus) []*Inventory
}

// SetPeers must be called before the first command.
func (v *Inventory) SetPeers(p Peers) { v.peers = p }

func (v *Inventory) byNAA(naa [16]byte) (LUN, bool) {
	for _, l := range *v.luns.Load() {
		if l.Unit.name.Load().naa == naa {
			return l, true
		}
	}
	return LUN{}, false
}

// nexusOf returns the initiator's session with the same ISID, or else that with the lowest.
func (v *Inventory) nexusOf(issuer Nexus) (best Nexus, found bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for n := range v.nexuses {
		switch {
		case n.InitiatorName != issuer.InitiatorName:
		case n.ISID == issuer.ISID:
			return n, true
		case !found || bytes.Compare(n.ISID[:], best.ISID[:]) < 0:
			best, found = n, true
		}
	}
	return best, found
}

// extendedCopy is EXTENDED COPY (LID1). The node that receives it issues reads and writes on the
// initiator's own nexuses. They meet the same reservations, write protection, limits, policy and
// forwarding as the initiator's commands.
func extendedCopy(ctx context.Context, c *call) Result {
	n := binary.BigEndian.Uint32(c.cdb[10:])
	switch {
	case n == 0:
		return Result{}
	case n > 0xFFFF:
		return c.fail(faultListLength)
	}
	b, res, ok := c.parameterList(ctx, int(n))
	if !ok {
		return res
	}
	WillWait(ctx)
	op := copyOperation{call: c, copyStatus: new(copyStatus)}
	list, f, ok := c.decodeCopyList(b)
	switch {
	case !c.trackCopy(list, op.copyStatus):
		res = c.fail(faultCopyInProgress)
	case !ok:
		res = c.fail(f)
	default:
		res = op.run(ctx, list.segments)
	}
	op.finish(res)
	res.DataOut = int64(n)
	return res
}

// copyOperation is an EXTENDED COPY in progress.
type copyOperation struct {
	*call
	*copyStatus
}

var copyBuffers = sync.Pool{New: func() any { return new([stepBytes]byte) }}

func (o copyOperation) run(ctx context.Context, segments []copySegment) Result {
	buffer := copyBuffers.Get().(*[stepBytes]byte)
	defer copyBuffers.Put(buffer)
	for _, s := range segments {
		o.segments.Add(1)
		step := min(stepBytes, s.from.maxBytes(), s.to.maxBytes()) &^ 4095
		// Copying forwards would overwrite source blocks before they are read.
		backwards := s.from.Unit == s.to.Unit && s.to.lba > s.from.lba && s.to.lba-s.from.lba < s.bytes/uint64(s.to.BlockSize)
		for done := uint64(0); done < s.bytes; done += step {
			off, n := done, min(step, s.bytes-done)
			if backwards {
				off = s.bytes - done - n
			}
			if res := o.move(ctx, s, off, buffer[:n]); res.Status != Good {
				return res
			}
			o.bytes.Add(uint32(n))
		}
	}
	return Result{}
}

// move copies one step. Zeros are deallocated, which keeps a thin disk thin.
func (o copyOperation) move(ctx context.Context, s copySegment, off uint64, b []byte) Result {
	const read16, write16, writeSame16 = 0x88, 0x8A, 0x93
	if res := o.issue(ctx, s.from, s.from.cdb(read16, 0, off, len(b)), memoryData{in: b}); res.Status != Good {
		return res
	}
	for block := range slices.Chunk(b, len(zeroBlock)) {
		if !isZero(block) {
			return o.issue(ctx, s.to, s.to.cdb(write16, 0, off, len(b)), memoryData{out: b})
		}
	}
	return o.issue(ctx, s.to, s.to.cdb(writeSame16, b1UNMAP|b1NDOB, off, len(b)), memoryData{})
}

func (p copyPlace) maxBytes() uint64 { return uint64(p.Unit.opt.MaxTransfer) * uint64(p.BlockSize) }

func (p copyPlace) cdb(opcode, flags byte, off uint64, n int) []byte {
	cdb := binary.BigEndian.AppendUint64([]byte{opcode, flags}, p.lba+off/uint64(p.BlockSize))
	return append(binary.BigEndian.AppendUint32(cdb, uint32(n)/p.BlockSize), 0, 0)
}

// issue runs one read or write. Any status but GOOD is the copy's own. Initiators take BUSY and
// NOT READY to mean that nothing happened, so they become COPY ABORTED once data was written.
func (o copyOperation) issue(ctx context.Context, p copyPlace, cdb []byte, data Data) Result {
	untouched := o.bytes.Load() == 0
	for range maxAttentions {
		if ctx.Err() != nil {
			return Result{Status: TaskAborted}
		}
		cmd := &Command{CDB: cdb, Data: data, Route: o.cmd.Route, Abort: o.cmd.Abort, Serial: o.cmd.Serial, nested: true, access: p.access}
		res := p.admit(p.nexus, cmd, nil).execute(ctx)
		if res.Status != CheckCondition && (res.Status != Busy || untouched) {
			return Result{Status: res.Status}
		}
		f := decodeFault(res.Sense)
		if f.key == UnitAttention { // from another node: keep it for the initiator
			p.Unit.raiseFor(p.nexus, attention{f.asc, f.ascq})
			if untouched || f.asc != uaReset.asc {
				continue
			}
		}
		if f.key == DataProtect || f.key == MediumError || f.key == HardwareError || f.key == NotReady && untouched {
			return o.fail(f)
		}
		break
	}
	return o.fail(faultCopyFailed)
}

// memoryData is the data of a command that the target issues itself.
type memoryData struct{ out, in []byte }

func (d memoryData) OutLength() int64 { return int64(len(d.out)) }
func (d memoryData) InLength() int64  { return int64(len(d.in)) }

func (d memoryData) Receive(ctx context.Context, into [][]byte, off int64) error {
	for _, b := range into {
		off += int64(copy(b, d.out[min(off, d.OutLength()):]))
	}
	return ctx.Err()
}

func (d memoryData) Send(_ context.Context, from [][]byte, off int64) error {
	for _, b := range from {
		off += int64(copy(d.in[min(off, d.InLength()):], b))
	}
	return nil
}
