package meta

import (
	"bytes"
	"encoding/json"
	"fmt"
	"testing"
)

func TestLevelBindsAllMembers(t *testing.T) {
	r := newRig(t, 2)
	node := func(n int, knows uint8, state NodeState) func(*State) {
		return func(s *State) {
			x := Node{ID: id('n', n), Name: fmt.Sprint("node", n), Address: "a:1"}
			if was := s.Node(x.ID); was != nil {
				x = *was
			}
			x.Knows, x.State = knows, state
			Put(&s.Nodes, &x)
		}
	}
	finalize := func(s *State) { s.Level = Level }
	r.update(node(0, Level, Up))
	r.expire(1)
	r.want(r.try(finalize), ErrRefused) // an offline node counts
	r.update(node(1, Level, Up))
	r.update(node(2, 1, Joining))
	r.want(r.try(finalize), ErrRefused)
	r.update(node(2, 1, Gone))
	r.update(finalize)
	r.want(r.try(node(3, 1, Joining)), ErrRefused)
	r.update(node(3, Level, Joining))
	r.want(r.do(0, Command{Update: &Update{Level: 2}}), nil)
	if got := r.m.State().Level; got != Level {
		t.Errorf("the level fell to %d", got)
	}
}

// The first release stops at an unknown field.
func TestLevelIsOmittedUntilFinalized(t *testing.T) {
	text, err := json.Marshal([]any{State{}, Update{}})
	if err != nil || bytes.Contains(text, []byte("level")) {
		t.Errorf("%s, %v", text, err)
	}
}

// The second release knows the field "level", so it needs another one to stop at.
func TestLevel4AddsAField(t *testing.T) {
	r := newRig(t, 1)
	r.update(func(s *State) {
		n := *s.Nodes[0]
		n.Knows = SupportedLevel()
		Put(&s.Nodes, &n)
	})
	for _, level := range []uint8{LevelFormat3, LevelFormat4, LevelFormat5, LevelFormat6, LevelFormat7, LevelFormat8, LevelFormat9} {
		next := r.m.State().Draft()
		next.Level = level
		u, err := r.m.State().Diff(next)
		r.want(err, nil)
		r.want(r.do(0, Command{Update: u}), nil)
		for _, stored := range []any{u, r.m.Snapshot()} {
			if text, err := json.Marshal(stored); err != nil || bytes.Contains(text, []byte(`"format4"`)) != (level >= LevelFormat4) ||
				bytes.Contains(text, []byte(`"format5"`)) != (level >= LevelFormat5) ||
				bytes.Contains(text, []byte(`"format6"`)) != (level >= LevelFormat6) ||
				bytes.Contains(text, []byte(`"format7"`)) != (level >= LevelFormat7) ||
				bytes.Contains(text, []byte(`"format8"`)) != (level >= LevelFormat8) ||
				bytes.Contains(text, []byte(`"format9"`)) != (level >= LevelFormat9) {
				t.Errorf("at level %d: %s, %v", level, text, err)
			}
		}
	}
}
