package catalog

import (
	"fmt"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

func mappedSample() (State, LUNAddress) {
	s := sample()
	s.Level = meta.LevelFormat4
	return s, LUNAddress{Target: s.Targets[0].Name, Number: s.Targets[0].LUNs[0].Number}
}

func TestLUNHistoryFollowsIdentity(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*State)
		kept   bool
	}{
		"read-only":      {func(s *State) { s.Targets[0].LUNs[0].ReadOnly = true }, false},
		"renamed":        {func(s *State) { s.Volumes[0].Name = "other" }, false},
		"unmapped":       {func(s *State) { s.Targets[0].LUNs = nil }, true},
		"target deleted": {func(s *State) { s.Targets = nil }, true},
		"new identity":   {func(s *State) { s.Volumes[0].Identity = uuid.UUID{9} }, true},
		"snapshot":       {func(s *State) { s.Targets[0].LUNs[0].Snapshot.ID = uuid.UUID{9} }, true},
		"level 3":        {func(s *State) { s.Targets, s.Level = nil, meta.LevelFormat3 }, false},
	} {
		was, at := mappedSample()
		s := was.Clone()
		c.change(&s)
		s.trackLUNs(was.disks(at.Target))
		text, _ := Encode(s)
		s, err := Decode(text)
		if h := s.LUNHistory(at); err != nil || (h != nil) != c.kept || c.kept && h.Original != was.Volumes[0].ID {
			t.Errorf("%s: history %+v, %v", name, h, err)
		}
		was.LUNHistories = s.LUNHistories
		if was.trackLUNs(nil); len(was.LUNHistories) > 0 {
			t.Errorf("%s: the history stays although the original disk is back", name)
		}
	}
}

func TestLUNHistoriesAreBounded(t *testing.T) {
	s, at := mappedSample()
	original, earlier, current := uuid.UUID{1}, uuid.UUID{2}, s.Volumes[0].ID
	s.editHistory(at, original)
	for i := range uint64(maxLUNAttachments) {
		s.Attach(at, current, Attachment{ISID: i, Disk: current})
	}
	s.Attach(at, current, Attachment{ISID: 1000, Disk: earlier})
	s.trackLUNs(nil)
	if h := s.LUNHistory(at); len(h.Attachments) != maxLUNAttachments || h.Attachments[0].ISID != 0 || h.Original != uuid.Nil {
		t.Errorf("%d attachments from %+v, original %s", len(h.Attachments), h.Attachments[0], h.Original)
	}

	full := s.LUNHistory(at).Attachments
	vacant := func(i int) LUNAddress { return LUNAddress{Target: fmt.Sprint("iqn.2026-11.com.example:", i)} }
	for i := range maxVacantHistories {
		h := s.editHistory(vacant(i), original)
		if h.Sequence = uint64(i + 1); i%16 == 0 {
			h.Attachments = full
		}
	}
	s.trackLUNs(map[LUNAddress]uuid.UUID{vacant(-1): original})
	total := 0
	for _, h := range s.LUNHistories {
		total += len(h.Attachments)
	}
	if len(s.LUNHistories) != maxVacantHistories+1 || total > maxAttachments || total < maxAttachments*9/10 {
		t.Errorf("%d histories with %d attachments", len(s.LUNHistories), total)
	}
	if s.LUNHistory(at) == nil || s.LUNHistory(vacant(-1)) == nil || s.LUNHistory(vacant(0)) != nil {
		t.Error("the wrong history was dropped")
	}
}

func TestDecodeRefusesBrokenLUNHistories(t *testing.T) {
	for _, histories := range [][]*LUNHistory{{nil}, {{}, {}}} {
		s, _ := mappedSample()
		s.LUNHistories = histories
		text, _ := Encode(s)
		if _, err := Decode(text); err == nil {
			t.Errorf("%v is accepted", histories)
		}
	}
}
