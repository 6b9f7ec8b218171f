package cache

import (
	"github.com/isergate/isergate/internal/lineage"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Confirmed reports whether the volume's bucket has accepted the log that this node started with.
func (v *Volume) Confirmed() bool { return v.confirmed.Load() }

// OlderThan reports whether a log that stops at end has a history which this owner lacks. It serves
// to compare a volume with a mirror, or without its key, until it is Confirmed. A later restore
// counts only if this site made it, as ownWriter tells.
func (v *Volume) OlderThan(end volumelog.Receipt, ownWriter bool) bool {
	v.mu.RLock()
	t := takeOver{v: v, holds: uint64(v.began)}
	epoch, generation, identity := v.epoch, v.generation, v.identity
	v.mu.RUnlock()
	switch {
	case v.Confirmed(), end == volumelog.Receipt{}, end.Writer == identity:
		return false
	case !lineage.SameRestore(generation, end.Generation):
		return ownWriter && lineage.RestoredSince(generation, end.Generation)
	}
	return end.Position.Epoch > epoch || t.agrees(end.LSN, end.Position.Epoch, end.Writer, end.Time) != nil
}
