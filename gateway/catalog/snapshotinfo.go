package catalog

import (
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// MaxSnapshotInfos bounds the snapshots that have labels or are retained.
const MaxSnapshotInfos = 16384

// SnapshotInfo is what the catalogue adds to a snapshot. It needs format level 4.
type SnapshotInfo struct {
	ID     uuid.UUID         `json:"id"`
	Volume uuid.UUID         `json:"volume"`
	Labels map[string]string `json:"labels,omitempty"` // replaced, never modified
	Retain bool              `json:"retain,omitempty"` // the snapshot prevents the volume's purge
	// Guarded means that a caller without a scope has retained it. It needs format level 6.
	Guarded bool `json:"guarded,omitempty"`
	// TakenBy names the token that took it, and may delete it unannounced. It needs format level 8.
	TakenBy string `json:"taken_by,omitempty"`
}

// Marked reports whether the snapshot has labels or is retained.
func (x *SnapshotInfo) Marked() bool { return x.Retain || len(x.Labels) > 0 }

// CountMarkedSnapshots returns how many snapshots count toward MaxSnapshotInfos.
func (s *State) CountMarkedSnapshots() (n int) {
	for i := range s.SnapshotInfos {
		if s.SnapshotInfos[i].Marked() {
			n++
		}
	}
	return n
}

func (s *State) searchSnapshotInfo(id uuid.UUID) (int, bool) {
	return slices.BinarySearchFunc(s.SnapshotInfos, id, func(x SnapshotInfo, id uuid.UUID) int { return slices.Compare(x.ID[:], id[:]) })
}

// SnapshotInfo returns the record of a snapshot, or the zero value.
func (s *State) SnapshotInfo(id uuid.UUID) SnapshotInfo {
	if i, ok := s.searchSnapshotInfo(id); ok {
		return s.SnapshotInfos[i]
	}
	return SnapshotInfo{}
}

// SetSnapshotInfo replaces the record of a snapshot, or removes it if it says nothing.
func (s *State) SetSnapshotInfo(info SnapshotInfo) {
	i, found := s.searchSnapshotInfo(info.ID)
	retained := 0
	if found {
		if s.SnapshotInfos[i].Retain {
			retained--
		}
		s.SnapshotInfos = slices.Delete(s.SnapshotInfos, i, i+1)
	}
	if info.Retain {
		retained++
	}
	if info.Marked() || info.TakenBy != "" {
		s.SnapshotInfos = slices.Insert(s.SnapshotInfos, i, info)
	}
	if v := s.VolumeByID(info.Volume); v != nil {
		v.Retained += retained
	}
}

// ForgetSnapshots removes the records of a volume that is no longer listed.
func (s *State) ForgetSnapshots(volume uuid.UUID) {
	s.SnapshotInfos = slices.DeleteFunc(s.SnapshotInfos, func(x SnapshotInfo) bool { return x.Volume == volume })
}

// importSnapshotInfos adds the records of a standalone node's volumes to those of a cluster.
func (s *State) importSnapshotInfos(from *State) {
	for _, info := range from.SnapshotInfos {
		if i, found := s.searchSnapshotInfo(info.ID); !found {
			s.SnapshotInfos = slices.Insert(s.SnapshotInfos, i, info)
		}
	}
}

// A cluster keeps each record in a setting. Their names sort like the IDs.
var snapshotInfoList = settingList[SnapshotInfo, uuid.UUID]{
	prefix: "snapshot-info/", key: func(x *SnapshotInfo) uuid.UUID { return x.ID },
	equal: func(a, b *SnapshotInfo) bool {
		return a.ID == b.ID && a.Volume == b.Volume && a.Retain == b.Retain && a.Guarded == b.Guarded && a.TakenBy == b.TakenBy && maps.Equal(a.Labels, b.Labels)
	},
	resolve: func(s *meta.State, x *SnapshotInfo) bool { return s.Volume(x.Volume) != nil },
}
