package cache

import (
	"math"

	"github.com/isergate/isergate/cache/journal"
)

// From format level 8, each journal record of a replica carries the commit point that the node knew
// when it wrote the record. After a restart, that is the only evidence of which records were committed.

// SetCommitPoint sets the commit point for the records and standings that are journaled from now on.
// The next start finds it in Held.CommitPoint.
func (r *Replica) SetCommitPoint(lsn LSN) { r.v.commitPoint.Store(uint64(lsn)) }

// journaledCommitPoint returns the commit point for the next record, or 0 if the format has none.
func (v *Volume) journaledCommitPoint() LSN {
	if v.e.FormatLevel() < formatLevel8 {
		return 0
	}
	return LSN(v.commitPoint.Load())
}

// commitLag encodes a commit point for the record at lsn. The result 0 means that none is known.
func commitLag(lsn, point LSN) uint32 {
	lag := lsn - min(point, lsn)
	if point == 0 || lag >= math.MaxUint32 {
		return 0
	}
	return uint32(lag) + 1
}

// commitPointOf returns the commit point that a record carries, or 0.
func commitPointOf(rec *journal.Record) LSN {
	if rec.CommitLag == 0 || uint64(rec.CommitLag) > rec.LSN {
		return 0
	}
	return LSN(rec.LSN - uint64(rec.CommitLag-1))
}
