package meta

import "testing"

// Two nodes prepare a mapping and a rollback from the same state.
func TestRollbackRacesWithMapping(t *testing.T) {
	mapping := func(l LUN) func(*State) {
		return func(s *State) { Put(&s.Targets, &Target{Name: "t", LUNs: []LUN{l}}) }
	}
	rollback := func(s *State) {
		v := *s.Volume(id('v', 0))
		v.Rollback = id('r', 0)
		Put(&s.Volumes, &v)
	}
	for _, c := range []struct {
		first, second func(*State)
		want          error
	}{
		{rollback, mapping(LUN{Volume: id('v', 0)}), ErrRefused},
		{mapping(LUN{Volume: id('v', 0), ReadOnly: true}), rollback, ErrRefused},
		{rollback, mapping(LUN{Volume: id('v', 0), Snapshot: MappedSnapshot{ID: id('s', 0)}}), nil},
	} {
		r := newRig(t, 1)
		r.volume(0)
		draft := r.m.State().Draft()
		c.second(draft)
		late, err := r.m.State().Diff(draft)
		r.want(err, nil)
		r.update(c.first)
		r.want(r.do(0, Command{Update: late}), c.want)
	}
}
