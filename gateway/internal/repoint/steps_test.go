package repoint

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/fleet"
)

// origins is an owner that reports origin epochs. It refuses other volumes, as an older release does.
type origins struct {
	fleet.Node
	epochs map[string]uint64
}

func (o origins) RepointStep(_ context.Context, volume string, r api.RepointStep) (api.Repointed, error) {
	if epoch, known := o.epochs[volume]; known {
		return api.Repointed{OriginEpoch: epoch}, nil
	}
	return api.Repointed{}, api.Errorf(api.CodeInvalid, "invalid step %q", r.Step)
}

type listed struct {
	catalog.Store
	volumes []catalog.Volume
}

func (l listed) State() catalog.State { return catalog.State{Volumes: l.volumes} }

func TestWaves(t *testing.T) {
	owner := origins{epochs: map[string]uint64{}}
	var volumes []catalog.Volume
	for i, epoch := range []uint64{7, 0, 2, 0, 2} {
		volumes = append(volumes, catalog.Volume{ID: uuid.New(), Name: "abcde"[i : i+1]})
		owner.epochs[volumes[i].ID.String()] = epoch
	}
	c := &coordinator{Service: &Service{Catalog: listed{volumes: volumes}, Fleet: &fleet.Fleet{Topology: fleet.Standalone(uuid.Nil), Local: owner}}}
	check := func(want string) {
		t.Helper()
		var got [][]string
		for _, wave := range c.waves(t.Context(), volumes) {
			var names []string
			for _, v := range wave {
				names = append(names, v.Name)
			}
			got = append(got, slices.Sorted(slices.Values(names)))
		}
		if fmt.Sprint(got) != want {
			t.Errorf("waves %v, want %s", got, want)
		}
	}
	check("[[b d] [c e] [a]]")
	delete(owner.epochs, volumes[2].ID.String())
	check("[[a] [b] [c] [d] [e]]")
}
