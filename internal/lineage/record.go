package lineage

import (
	"encoding/binary"
	"fmt"
	"slices"
)

// A record holds 1 to MaxTerms terms, oldest first. Each has these little-endian fields:
//
//	 0  8  epoch
//	 8  8  generation
//	16  8  writer: XXH3 of its nonce
//	24  8  the last LSN that it took over
//	32  8  unused epochs directly before it
//	40  4  how many of those a restore has skipped
//	44  4  flags: 1 the LSN is known, 2 the writer is a substitute; readers ignore others
const (
	termBytes = 48

	flagKeptKnown  = 1
	flagSubstitute = 2
)

var le = binary.LittleEndian

// Encode returns the record of the last MaxTerms terms.
func (l Lineage) Encode() (b []byte) {
	for _, t := range l[max(0, len(l)-MaxTerms):] {
		var flags uint32
		if t.KeptKnown {
			flags |= flagKeptKnown
		}
		if t.Substitute {
			flags |= flagSubstitute
		}
		for _, n := range [...]uint64{t.Epoch, t.Generation, uint64(t.Writer), t.Kept, t.Unused} {
			b = le.AppendUint64(b, n)
		}
		b = le.AppendUint32(le.AppendUint32(b, t.Skipped), flags)
	}
	return b
}

// Decode parses a record.
func Decode(record []byte) (l Lineage, _ error) {
	if n := len(record); n == 0 || n%termBytes != 0 || n > MaxTerms*termBytes {
		return nil, fmt.Errorf("invalid lineage of %d bytes", n)
	}
	for b := range slices.Chunk(record, termBytes) {
		flags, previous := le.Uint32(b[44:]), l.Last()
		t := Term{
			Epoch: le.Uint64(b), Generation: le.Uint64(b[8:]), Writer: Writer(le.Uint64(b[16:])), Kept: le.Uint64(b[24:]),
			Unused: le.Uint64(b[32:]), Skipped: le.Uint32(b[40:]),
			KeptKnown: flags&flagKeptKnown != 0, Substitute: flags&flagSubstitute != 0,
		}
		ascends := t.Epoch > previous.Epoch && t.Generation >= previous.Generation
		if !ascends || t.Unused >= t.Epoch-previous.Epoch || uint64(t.Skipped) > t.Unused {
			return nil, fmt.Errorf("invalid lineage: epoch %d cannot follow epoch %d", t.Epoch, previous.Epoch)
		}
		l = append(l, t)
	}
	return l, nil
}

// Adopt returns the lineage that an owner has recorded, preceded by the older terms of l. The record
// overrules l, whose terms may stem from several histories after a rollback.
func (l Lineage) Adopt(record Lineage) Lineage {
	if len(record) == 0 {
		return l
	}
	first := record[0]
	switch l.Locate(first.At(0)) {
	case Forked:
		return record
	case Ancestor:
		known := l.From(first.Epoch)[0]
		first.Unused, first.Skipped = max(first.Unused, known.Unused), max(first.Skipped, known.Skipped)
		if !first.KeptKnown {
			first.Kept, first.KeptKnown = known.Kept, known.KeptKnown
		}
	}
	older := l[:len(l)-len(l.From(first.Epoch-first.Unused))]
	return append(older.Append(first), record[1:]...)
}
