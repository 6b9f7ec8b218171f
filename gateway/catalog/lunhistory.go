package catalog

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// Bounds of the LUN histories. A mapped LUN always keeps its history.
const (
	maxVacantHistories = 4096
	maxLUNAttachments  = 256
	maxAttachments     = 32768
)

// The records of which disks initiators expect. They are never modified in place.
type (
	LUNAddress = meta.LUNAddress
	LUNHistory = meta.LUNHistory
	Attachment = meta.Attachment
)

// KeepsLUNHistories reports whether the format level allows them.
func (s *State) KeepsLUNHistories() bool { return s.Level >= meta.LevelFormat4 }

// DiskAt returns the disk that an initiator must expect at a LUN, or zero if none is mapped there.
// Each generation of the LUN counts as another disk.
func (s *State) DiskAt(at LUNAddress) uuid.UUID {
	disk, generation := s.identityAt(at), s.LUNGeneration(at)
	if disk == uuid.Nil || generation == 0 {
		return disk
	}
	return uuid.NewSHA1(disk, binary.BigEndian.AppendUint64(nil, generation))
}

// identityAt returns the identity of the disk at a LUN, or zero if none is mapped there.
func (s *State) identityAt(at LUNAddress) uuid.UUID {
	t := s.Target(at.Target)
	if t == nil || t.LUN(at.Number) == nil {
		return uuid.Nil
	}
	return s.identityOf(t.LUN(at.Number).Unit())
}

func (s *State) identityOf(unit uuid.UUID) uuid.UUID {
	if v := s.VolumeByID(unit); v != nil {
		return cmp.Or(v.Identity, unit)
	}
	return unit
}

// disks returns the identity of the disk at each LUN of the named targets.
func (s *State) disks(targets ...string) map[LUNAddress]uuid.UUID {
	disks := map[LUNAddress]uuid.UUID{}
	for _, name := range targets {
		if t := s.Target(name); t != nil {
			for _, l := range t.LUNs {
				at := LUNAddress{Target: name, Number: l.Number}
				disks[at] = s.identityAt(at)
			}
		}
	}
	return disks
}

// LUNHistory returns the history of a LUN, or nil if it has only ever presented one disk.
func (s *State) LUNHistory(at LUNAddress) *LUNHistory {
	if i, ok := slices.BinarySearchFunc(s.LUNHistories, at, (*LUNHistory).Compare); ok {
		return s.LUNHistories[i]
	}
	return nil
}

// editHistory replaces the history of a LUN with a copy, and returns that. A new one begins with
// the given disk.
func (s *State) editHistory(at LUNAddress, original uuid.UUID) *LUNHistory {
	h := LUNHistory{LUNAddress: at, Original: original}
	if was := s.LUNHistory(at); was != nil {
		h = *was
		h.Attachments = slices.Clone(was.Attachments)
	}
	meta.Put(&s.LUNHistories, &h)
	return &h
}

// Attach records the disk that an initiator port expects at a LUN, which presents current.
func (s *State) Attach(at LUNAddress, current uuid.UUID, a Attachment) {
	h := s.editHistory(at, current)
	h.Attachments = slices.DeleteFunc(h.Attachments, func(o Attachment) bool { return o.Initiator == a.Initiator && o.ISID == a.ISID })
	h.Attachments = append(h.Attachments, a)
}

// trackLUNs brings the histories up to date after a change, given the disks that it may have
// replaced. The stores call it, so that no way of unmapping a LUN can leave it out.
func (s *State) trackLUNs(before map[LUNAddress]uuid.UUID) {
	if !s.KeepsLUNHistories() {
		s.LUNHistories = nil
		return
	}
	var sequence uint64
	for _, h := range s.LUNHistories {
		sequence = max(sequence, h.Sequence)
	}
	for at, was := range before {
		if s.identityAt(at) != was {
			h := s.editHistory(at, was)
			h.Sequence, h.Last = sequence+1, was
		}
	}
	if !s.keepsLUNGenerations() {
		s.dropLUNGenerations()
	}
	s.LUNHistories = slices.DeleteFunc(s.LUNHistories, func(h *LUNHistory) bool { // everyone expects the disk that is there
		disk := s.DiskAt(h.LUNAddress)
		return disk != uuid.Nil && disk == h.Original && !slices.ContainsFunc(h.Attachments, func(a Attachment) bool { return a.Disk != disk })
	})
	s.trimVacant()
	s.trimAttachments()
}

// trimVacant forgets the LUNs that have been unmapped for longest.
func (s *State) trimVacant() {
	if len(s.LUNHistories) <= maxVacantHistories {
		return
	}
	vacant := slices.DeleteFunc(slices.Clone(s.LUNHistories), func(h *LUNHistory) bool { return s.DiskAt(h.LUNAddress) != uuid.Nil })
	if excess := len(vacant) - maxVacantHistories; excess > 0 {
		slices.SortStableFunc(vacant, func(a, b *LUNHistory) int { return cmp.Compare(a.Sequence, b.Sequence) })
		for _, h := range vacant[:excess] {
			meta.Delete(&s.LUNHistories, h.LUNAddress)
		}
	}
}

// trimAttachments shortens the longest lists. A port that is dropped has to identify the disk again.
func (s *State) trimAttachments() {
	kept := func(limit int) (n int) {
		for _, h := range s.LUNHistories {
			n += min(len(h.Attachments), limit)
		}
		return n
	}
	limit := maxLUNAttachments
	for limit > 1 && kept(limit) > maxAttachments {
		limit--
	}
	for _, h := range s.LUNHistories {
		if len(h.Attachments) <= limit {
			continue
		}
		h = s.editHistory(h.LUNAddress, h.Original)
		for len(h.Attachments) > limit { // those of earlier disks go first
			i := max(0, slices.IndexFunc(h.Attachments, func(a Attachment) bool { return a.Disk != s.DiskAt(h.LUNAddress) }))
			if h.Attachments[i].Disk != h.Original {
				h.Original = uuid.Nil // the port must not be taken to expect it
			}
			h.Attachments = slices.Delete(h.Attachments, i, i+1)
		}
	}
}

func (s *State) checkLUNHistories() error {
	for i, h := range s.LUNHistories {
		if h == nil || i > 0 && s.LUNHistories[i-1].Compare(h.LUNAddress) >= 0 {
			return errors.New("the LUN histories are incomplete or out of order")
		}
	}
	return nil
}

// importLUNHistories adds the histories of a standalone node to those of a cluster.
func (s *State) importLUNHistories(from *State) {
	for _, h := range from.LUNHistories {
		if s.LUNHistory(h.LUNAddress) == nil {
			meta.Put(&s.LUNHistories, h)
		}
	}
}
