package lineage

// MinSkip is the least number of epochs that a restore skips.
const MinSkip = 1 << 16

// Skip returns how many epochs a restore leaves out, given the next free one. The former site may go
// on in another bucket, or in this one after a rollback. A frame's checksum names only its volume and
// position, so the two must not use the same keys. The random part separates two restores.
//
// Maps hold 32-bit epochs. After about 20,000 restores, the upper half is kept for consecutive ones.
func Skip(next uint64, by Writer) uint32 {
	if next >= 1<<31 {
		return 0
	}
	return MinSkip + uint32(by%MinSkip)
}

// Skips reports whether a restore in the lineage has left an epoch out. Objects of that epoch belong
// to another history.
func (l Lineage) Skips(epoch uint64) bool {
	later := l.From(epoch + 1)
	return len(later) > 0 && later[0].Epoch-epoch <= uint64(later[0].Skipped)
}
