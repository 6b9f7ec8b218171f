package scsi

import "encoding/binary"

// EffectKind classifies commands by what they change beyond the life of their nexus.
type EffectKind uint8

// Kinds of effect.
const (
	EffectNone    EffectKind = iota
	EffectWrite              // the blocks become the data-out
	EffectZero               // the blocks are deallocated
	EffectCompare            // COMPARE AND WRITE
	EffectOther
)

// Effect is what a command changes if it succeeds.
type Effect struct {
	Kind   EffectKind
	Extent // empty unless the command changes exactly one known range of blocks
	FUA    bool
}

// EffectOf describes a command without executing it. out is its data-out, or nil if the caller
// does not have it; only UNMAP and WRITE SAME need it.
func EffectOf(command, out []byte) Effect {
	cdb := make([]byte, 16)
	copy(cdb, command)
	e := Effect{Kind: EffectOther}
	switch cdb[0] >> 5 {
	case 0:
		e.LBA, e.Blocks = lbaCount6(cdb)
	case 1, 2:
		e.LBA, e.Blocks = lbaCount10(cdb)
	case 5:
		e.LBA, e.Blocks = lbaCount12(cdb)
	default:
		e.LBA, e.Blocks = lbaCount16(cdb)
	}
	switch cdb[0] {
	case 0x0A: // WRITE(6)
		e.Kind = EffectWrite
	case 0x2A, 0xAA, 0x8A: // WRITE
		e.Kind, e.FUA = EffectWrite, wantsFUA(cdb)
	case 0x2E, 0xAE, 0x8E: // WRITE AND VERIFY
		e.Kind, e.FUA = EffectWrite, true
	case 0x8B: // ORWRITE
	case 0x89: // COMPARE AND WRITE
		e.Kind, e.Blocks = EffectCompare, uint64(cdb[13])
	case 0x41, 0x93: // WRITE SAME
		if cdb[1]&(b1UNMAP|b1NDOB) != 0 || len(out) > 0 && len(out) <= len(zeroBlock) && isZero(out) {
			e.Kind = EffectZero
		}
	case 0x42: // UNMAP
		const oneDescriptor = 8 + 16
		if len(out) != oneDescriptor {
			return Effect{Kind: EffectOther}
		}
		e.Kind, e.LBA, e.Blocks = EffectZero, binary.BigEndian.Uint64(out[8:]), uint64(binary.BigEndian.Uint32(out[16:]))
	case 0x15, 0x55, 0x1B, opReserveOut, opExtendedCopy: // MODE SELECT, START STOP UNIT
		return Effect{Kind: EffectOther}
	default:
		return Effect{}
	}
	return e
}
