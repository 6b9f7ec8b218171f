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
