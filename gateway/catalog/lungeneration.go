package catalog

import (
	"cmp"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// A disk can return to its LUN with other content. The LUN then begins a new generation, which
// initiators have to identify like another disk.

func (s *State) keepsLUNGenerations() bool { return s.Level >= meta.LevelFormat8 }

// LUNGeneration returns how often a LUN was renewed.
func (s *State) LUNGeneration(at LUNAddress) uint64 {
	h := s.LUNHistory(at)
	if h == nil {
		return 0
	}
	return h.Generation
}

// RenewLUN begins a new generation of a LUN, so that all existing devices of it are refused. It does
// nothing below format level 8, or for a LUN that has never presented a disk.
func (s *State) RenewLUN(at LUNAddress) {
	disk := s.identityAt(at)
	used := disk != uuid.Nil || s.LUNHistory(at) != nil
	if used && s.keepsLUNGenerations() {
		s.editHistory(at, disk).Generation++
	}
}

// FormerLUNs returns the free LUNs that last presented a logical unit, the latest first. There are
// none below format level 8.
func (s *State) FormerLUNs(unit uuid.UUID) (all []LUNAddress) {
	disk := s.identityOf(unit)
	for _, h := range s.LUNHistories {
		if h.Last == disk && s.identityAt(h.LUNAddress) == uuid.Nil {
			all = append(all, h.LUNAddress)
		}
	}
	slices.SortStableFunc(all, func(a, b LUNAddress) int { return cmp.Compare(s.LUNHistory(b).Sequence, s.LUNHistory(a).Sequence) })
	return all
}

// addRenewedTargets adds to a list the targets of which a LUN has another generation than in was.
func (s *State) addRenewedTargets(names []string, was *State) []string {
	if identical(s.LUNHistories, was.LUNHistories) {
		return names
	}
	for _, h := range s.LUNHistories {
		if h.Generation > 0 && h.Generation != was.LUNGeneration(h.LUNAddress) {
			names = append(names, h.Target)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// dropLUNGenerations removes the fields that format levels below 8 lack. Histories from another
// catalogue may have them. Only ports that have attached the current generation keep their access.
func (s *State) dropLUNGenerations() {
	for _, was := range s.LUNHistories {
		if was.Last == uuid.Nil && was.Generation == 0 {
			continue
		}
		current := s.DiskAt(was.LUNAddress)
		h := s.editHistory(was.LUNAddress, uuid.Nil)
		h.Last, h.Generation = uuid.Nil, 0
		if was.Generation == 0 {
			continue
		}
		h.Original = uuid.Nil
		for i, a := range h.Attachments {
			h.Attachments[i].Disk = uuid.Nil
			if a.Disk == current {
				h.Attachments[i].Disk = s.identityAt(h.LUNAddress)
			}
		}
	}
}
