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
		Nodes:   []*meta.Node{old, {State: meta.Up, Knows: meta.Level}},
		Volumes: []*meta.Volume{{ID: next.Volumes[0].ID, Bucket: "s3://previous"}},
	}
	if err := checkUpgraded(s, sample, &next); !errors.Is(err, ErrUpgrade) {
		t.Errorf("with an old node: %v", err)
	}
	old.Knows = meta.Level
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
			s := &meta.State{Nodes: []*meta.Node{old, {State: meta.Up, Knows: meta.Level}, {State: meta.Gone, Knows: 1}}}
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
			old.Knows = meta.Level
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
