package catalog

import (
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// renewedSample has a LUN in generation 1. Port 0 expects the earlier one, and port 1 the current one.
func renewedSample() (State, LUNAddress) {
	s, at := mappedSample()
	s.Level = meta.LevelFormat8
	s.Attach(at, s.DiskAt(at), Attachment{ISID: 0, Disk: s.DiskAt(at)})
	s.RenewLUN(at)
	s.Attach(at, s.DiskAt(at), Attachment{ISID: 1, Disk: s.DiskAt(at)})
	return s, at
}

func wantOnlyPort1(t *testing.T, s *State, at LUNAddress) {
	t.Helper()
	h, disk := s.LUNHistory(at), s.DiskAt(at)
	if h == nil || h.Original == disk || h.Attachments[0].Disk == disk || h.Attachments[1].Disk != disk {
		t.Errorf("the disk is %s, and its history %+v", disk, h)
	}
}

func TestStandbyInheritsLUNGenerations(t *testing.T) {
	from, at := renewedSample()
	s := from.Clone()
	s.Targets, s.LUNHistories = nil, nil
	s.InheritLUNHistory(from.LUNHistory(at))
	s.Targets = from.Targets
	s.trackLUNs(nil)
	wantOnlyPort1(t, &s, at)
}

func TestLowerLevelDropsLUNGenerations(t *testing.T) {
	s, at := renewedSample()
	s.editHistory(at, uuid.Nil).Last = s.Volumes[0].ID
	s.Level = meta.LevelFormat7
	s.trackLUNs(nil)
	s.RenewLUN(at)
	wantOnlyPort1(t, &s, at)
	if h := s.LUNHistory(at); h.Last != uuid.Nil || h.Generation != 0 {
		t.Errorf("an earlier release cannot read %+v", h)
	}
}
