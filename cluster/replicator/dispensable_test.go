package replicator

import (
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

func TestDispensable(t *testing.T) {
	self, owner, third := uuid.UUID{1}, uuid.UUID{2}, uuid.UUID{3}
	all := []uuid.UUID{self, owner, third}
	for name, c := range map[string]struct {
		owner, offline   uuid.UUID
		replicas, inSync []uuid.UUID
		want             bool
	}{
		"all in sync":         {owner, uuid.Nil, all, all, true},
		"already out of sync": {owner, uuid.Nil, all, all[1:], true},
		"the owner":           {self, uuid.Nil, all, all, false},
		"another out of sync": {owner, uuid.Nil, all, all[:2], false},
		"another offline":     {owner, third, all, all, false},
		"two replicas":        {owner, uuid.Nil, all[:2], all[:2], false},
	} {
		config := &meta.Configuration{Owner: c.owner, Replicas: c.replicas}
		for _, node := range c.inSync {
			config.InSync = append(config.InSync, meta.Member{Node: node})
		}
		v, state := &Volume{r: &Replicator{self: self}}, &meta.State{Configurations: []*meta.Configuration{config}}
		v.r.view.Store(&view{state: state})
		for _, node := range all {
			state.Leases = append(state.Leases, &meta.Lease{Node: node, Expired: node == c.offline})
		}
		if got := v.Dispensable(); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
