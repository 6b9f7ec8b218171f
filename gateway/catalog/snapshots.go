package catalog

import (
	"iter"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// MappedSnapshot is the snapshot that a LUN presents.
type MappedSnapshot = meta.MappedSnapshot

// IsSnapshot reports whether the LUN presents a snapshot of its volume.
func (l LUN) IsSnapshot() bool { return l.Snapshot.ID != uuid.Nil }

// IsDrill reports whether the LUN presents a snapshot of another site's volume.
func (l LUN) IsDrill() bool { return l.Snapshot.Bucket != "" }

// Unit identifies the logical unit behind the LUN. A snapshot's NAA is derived from it.
func (l LUN) Unit() uuid.UUID {
	if l.Snapshot.Identity != uuid.Nil {
		return uuid.NewSHA1(l.Snapshot.ID, l.Snapshot.Identity[:])
	}
	if l.IsSnapshot() {
		return uuid.NewSHA1(l.Snapshot.ID, []byte(l.Snapshot.Bucket))
	}
	return l.Volume
}

// SnapshotLUNs yields the LUNs of a volume's snapshots, with their target. Drills are left out.
func (s *State) SnapshotLUNs(volume uuid.UUID) iter.Seq2[string, LUN] {
	return func(yield func(string, LUN) bool) {
		for target, l := range s.lunsOf(volume) {
			if l.IsSnapshot() && !l.IsDrill() && !yield(target, l) {
				return
			}
		}
	}
}
