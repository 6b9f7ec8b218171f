package catalog

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/isergate/isergate/cluster/meta"
)

func TestRepointWaitsForTheUpgrade(t *testing.T) {
	next, old := sample(), &meta.Node{State: meta.Up, Knows: 1}
	s := &meta.State{
		Nodes:   []*meta.Node{old, {State: meta.Up, Knows: meta.SupportedLevel()}},
		Volumes: []*meta.Volume{{ID: next.Volumes[0].ID, Bucket: "s3://previous"}},
	}
	if err := checkUpgraded(s, sample, &next); !errors.Is(err, ErrUpgrade) {
		t.Errorf("with an old node: %v", err)
	}
	old.Knows = meta.SupportedLevel()
	if err := checkUpgraded(s, sample, &next); err != nil {
		t.Errorf("after the upgrade: %v", err)
	}
}

func TestExtensionsWaitForTheUpgrade(t *testing.T) {
	for name, extend := range map[string]func(*State){
		"target name":    func(s *State) { s.Targets[0].Name += "_1" },
		"initiator name": func(s *State) { s.Targets[0].ACLs[0].Initiator += "%20(old)" },
		"target count": func(s *State) {
			for i := range MaxTargets {
				s.Targets = append(s.Targets, Target{Name: fmt.Sprintf("iqn.2026-11.x:%d", i)})
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			old := &meta.Node{Address: "old:1", State: meta.Up, Knows: 1}
			s := &meta.State{Nodes: []*meta.Node{old, {State: meta.Up, Knows: meta.SupportedLevel()}, {State: meta.Gone, Knows: 1}}}
			next := sample()
			if err := checkUpgraded(s, sample, &next); err != nil {
				t.Errorf("without an extension: %v", err)
			}
			extend(&next)
			if err := checkUpgraded(s, sample, &next); !errors.Is(err, ErrUpgrade) || !strings.Contains(err.Error(), old.Address) {
				t.Errorf("with an old node: %v", err)
			}
			if err := checkUpgraded(s, next.Clone, &next); err != nil {
				t.Errorf("with an old node that joined later: %v", err)
			}
			old.Knows = meta.SupportedLevel()
			if err := checkUpgraded(s, sample, &next); err != nil {
				t.Errorf("after the upgrade: %v", err)
			}

			// An older program must take the file for newer, not for damaged.
			text, err := Encode(next)
			if err != nil || !strings.HasPrefix(string(text), "isergate-catalog 4 ") {
				t.Fatalf("%.30s, %v", text, err)
			}
			if got, err := Decode(text); err != nil || !reflect.DeepEqual(got.Targets, next.Targets) {
				t.Errorf("the targets were not read back: %v", err)
			}
		})
	}
}

// Each level has its own file version, so that a release refuses the levels after its own.
func TestFileVersionFollowsLevel(t *testing.T) {
	for level, want := range map[uint8]string{
		meta.LevelFormat3: "isergate-catalog 8 ", meta.LevelFormat4: "isergate-catalog 9 ",
		meta.LevelFormat5: "isergate-catalog 10 ", meta.LevelFormat6: "isergate-catalog 11 ",
		meta.LevelFormat7: "isergate-catalog 12 ", meta.LevelFormat8: "isergate-catalog 13 ",
		meta.LevelFormat9: "isergate-catalog 14 ",
	} {
		s := sample()
		s.Level = level
		text, err := Encode(s)
		if err != nil || string(text[:len(want)]) != want {
			t.Fatalf("level %d: %.20q, %v", level, text, err)
		}
		got, err := Decode(text)
		if err != nil || !got.Finalized() || got.UpgradePending() != (level < meta.SupportedLevel()) {
			t.Errorf("level %d was read as %d, pending: %v, %v", level, got.Level, got.UpgradePending(), err)
		}
	}
}

func TestLevel4WaitsForTheSecondRelease(t *testing.T) {
	next, old := sample(), &meta.Node{State: meta.Up, Knows: meta.LevelFormat3}
	s := &meta.State{Level: meta.LevelFormat3, Nodes: []*meta.Node{old, {State: meta.Up, Knows: meta.SupportedLevel()}}}
	next.Level = meta.LevelFormat3
	if err := checkUpgraded(s, sample, &next); err != nil {
		t.Errorf("a change at level 3: %v", err)
	}
	next.Level = meta.LevelFormat4
	if err := checkUpgraded(s, sample, &next); !errors.Is(err, ErrUpgrade) {
		t.Errorf("raising the level: %v", err)
	}
}
