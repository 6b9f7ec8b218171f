package hosts

import (
	"fmt"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/catalog"
)

const testHost = "iqn.2026-11.com.example:host"

func TestHostWithAThousandDisks(t *testing.T) {
	s := &catalog.State{Level: meta.LevelFormat4}
	for i := range 1000 {
		id := uuid.New()
		s.Volumes = append(s.Volumes, catalog.Volume{ID: id, Name: fmt.Sprint("v", i)})
		if _, added, err := attach(s, "site", "", testHost, catalog.LUN{Volume: id}, placement{}, nil); err != nil || !added {
			t.Fatalf("disk %d: %v, %v", i, added, err)
		}
	}
	disks := map[uuid.UUID]bool{}
	for _, target := range s.Targets {
		for _, l := range target.LUNs {
			disks[s.DiskAt(catalog.LUNAddress{Target: target.Name, Number: l.Number})] = true
		}
	}
	if len(s.Targets) != 5 || len(disks) != 1000 {
		t.Errorf("%d disks at %d targets", len(disks), len(s.Targets))
	}
}

func TestAttachTakesTheLeastRecentNumber(t *testing.T) {
	s := &catalog.State{Level: meta.LevelFormat4, Volumes: []catalog.Volume{{ID: uuid.New(), Name: "v"}}}
	s.Targets = append(s.Targets, s.NewHostTarget("site", "", testHost))
	const oldest = 77
	for n := range uint16(catalog.MaxLUN + 1) {
		at := catalog.LUNAddress{Target: s.Targets[0].Name, Number: n}
		s.LUNHistories = append(s.LUNHistories, &catalog.LUNHistory{LUNAddress: at, Sequence: uint64(uint8(n - oldest))})
	}
	if target, _, err := attach(s, "site", "", testHost, catalog.LUN{Volume: s.Volumes[0].ID}, placement{}, nil); err != nil || target.LUNs[0].Number != oldest {
		t.Errorf("%+v, %v", target, err)
	}
}

func TestAttachReclaimsAnIdleTargetAtTheLimit(t *testing.T) {
	id := uuid.New()
	s := &catalog.State{Level: meta.LevelFormat4, Volumes: []catalog.Volume{{ID: id, Name: "v"}}}
	for i := range catalog.TargetLimit {
		s.Targets = append(s.Targets, catalog.Target{Name: fmt.Sprint("t", i)})
	}
	s.Targets[1].Host, s.Targets[1].LUNs = "busy", []catalog.LUN{{Volume: id}}
	s.Targets[2].Host, s.Targets[2].Scope = "logged in", "other-"
	s.Targets[3].Host = "logged in"
	s.Targets[4].Host, s.Targets[4].Scope = "idle", "other-"
	s.Targets[5].Host = "idle"
	sessions := map[string]int{"t2": 1, "t3": 1}
	for _, want := range []string{"t5", "t4", "t3"} {
		_, _, err := attach(s, "site", "", testHost+want, catalog.LUN{Volume: id}, placement{}, sessions)
		if err != nil || slices.ContainsFunc(s.Targets, func(t catalog.Target) bool { return t.Name == want }) {
			t.Fatalf("%s was not reclaimed: %v", want, err)
		}
	}
	for _, known := range []map[string]int{sessions, nil} {
		if _, _, err := attach(s, "site", "", testHost, catalog.LUN{Volume: id}, placement{}, known); err == nil {
			t.Fatal("a target with disks, or with another scope's sessions, was reclaimed")
		}
	}
}

func TestSharedDiskKeepsItsNumber(t *testing.T) {
	s := &catalog.State{Level: meta.LevelFormat4}
	for _, name := range []string{"scratch", "shared"} {
		s.Volumes = append(s.Volumes, catalog.Volume{ID: uuid.New(), Name: name})
	}
	scratch, shared := s.Volumes[0].ID, s.Volumes[1].ID
	want := func(host string, disk uuid.UUID, chosen *int, number uint16) {
		t.Helper()
		target, _, err := attach(s, "site", "", host, catalog.LUN{Volume: disk}, placement{number: chosen}, nil)
		if err != nil || target.VolumeLUN(disk).Number != number {
			t.Fatalf("host %s: %+v, %v; want LUN %d", host, target, err, number)
		}
	}
	want("a", scratch, nil, 0)
	want("a", shared, nil, 1)
	want("b", shared, nil, 1)
	want("taken", scratch, new(1), 1)
	want("taken", shared, nil, 0)
	want("majority", shared, nil, 1)

	used := s.NewHostTarget("site", "", "used")
	s.Targets = append(s.Targets, used)
	for n := range uint16(2) {
		s.LUNHistories = append(s.LUNHistories, &catalog.LUNHistory{LUNAddress: catalog.LUNAddress{Target: used.Name, Number: n}})
	}
	want("used", shared, nil, 2)
	want("used", scratch, new(1), 1)
	for _, number := range []int{-1, 1, 256, 1 << 16} {
		if _, _, err := attach(s, "site", "", "b", catalog.LUN{Volume: scratch}, placement{number: &number}, nil); err == nil {
			t.Errorf("LUN %d was accepted", number)
		}
	}
}
