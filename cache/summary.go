package cache

import (
	"fmt"
	"time"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// SnapshotSummary counts a volume's snapshots.
type SnapshotSummary struct {
	Count       int // without deleted ones
	Clones      int // including those of deleted snapshots
	Damaged     int
	HistoryGaps int // see Volume.HistoryGaps
	Latest      string
	LatestTime  time.Time

	Deleted   int // snapshots that remain for their clones
	Scheduled int // those of Count that a schedule has taken
	// The limits at the engine's format level. MaxSnapshots includes Deleted.
	MaxSnapshots, MaxClones int
}

// SnapshotSummary summarizes Snapshots without copying them, for callers that poll every volume.
func (v *Volume) SnapshotSummary() (sum SnapshotSummary) {
	if sum.MaxSnapshots, sum.MaxClones = volumelog.MaxSnapshotsLevel4, v.e.maxClones(); v.e.FormatLevel() < formatLevel4 {
		sum.MaxSnapshots = volumelog.MaxSnapshots
	}
	all := v.snapshotTable().All()
	for i := range all {
		s := &all[i]
		if s.IsAnchor() && v.integrity.GapAfter(*s).Reason != "" {
			sum.HistoryGaps++
		}
		if s.Deleted {
			sum.Deleted++
		}
		if sum.Clones += len(s.Clones); s.Deleted || s.IsAnchor() || volumelog.MarksUnfinishedImport(*s) {
			continue
		}
		if s.Schedule != "" {
			sum.Scheduled++
		}
		sum.Count, sum.Latest, sum.LatestTime = sum.Count+1, s.Name, s.Time
		if v.integrity.SnapshotDamage(s.ID) != "" {
			sum.Damaged++
		}
	}
	return sum
}

// FindSnapshot returns the snapshot with that name or UUID, or volumelog.ErrNoSnapshot. Like
// Snapshots, it does no I/O, and a replica's answer may lag.
func (v *Volume) FindSnapshot(name string) (Snapshot, error) {
	s, err := v.snapshotTable().Find(name)
	if err != nil {
		return Snapshot{}, err
	} else if s.IsAnchor() {
		return Snapshot{}, fmt.Errorf("%w: %.80q", volumelog.ErrNoSnapshot, name)
	}
	return v.describeSnapshot(s), nil
}
