package catalog

import (
	"cmp"

	"github.com/google/uuid"
)

// InheritLUNHistory adds another site's history of a LUN that is not mapped here. If the two sites began
// with different disks, an initiator without an attachment has to identify the disk again.
func (s *State) InheritLUNHistory(from *LUNHistory) {
	if from == nil || s.DiskAt(from.LUNAddress) != uuid.Nil {
		return
	}
	h := s.editHistory(from.LUNAddress, from.Original)
	if h.Sequence = max(h.Sequence, from.Sequence); h.Original != from.Original {
		h.Original = uuid.Nil
	}
	h.Last, h.Generation = cmp.Or(from.Last, h.Last), max(h.Generation, from.Generation)
	for _, a := range from.Attachments {
		s.Attach(from.LUNAddress, uuid.Nil, a)
	}
}

// DisputeLUN records that another site's initiators expect a different disk at a mapped LUN. An initiator
// without an attachment has to identify the disk again.
func (s *State) DisputeLUN(at LUNAddress) { s.editHistory(at, uuid.Nil).Original = uuid.Nil }
