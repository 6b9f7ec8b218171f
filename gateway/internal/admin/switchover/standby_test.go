package switchover

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/standby"
)

// owner fails the steps of the volumes that it has an error for.
type owner struct {
	fleet.Node
	errs map[uuid.UUID]error
}

func (owner) Volume(context.Context, string) (api.Volume, error) { return api.Volume{}, nil }

func (o owner) StandbyStep(_ context.Context, r api.StandbyStep) (api.StandbyStepResult, error) {
	return api.StandbyStepResult{Restored: true}, o.errs[uuid.MustParse(r.Volume)]
}

func TestOnlyTheHandoverStepAcceptsAReleasedVolume(t *testing.T) {
	all := []standby.Volume{{ID: uuid.UUID{1}, Name: "released"}, {ID: uuid.UUID{2}, Name: "fenced"}, {ID: uuid.UUID{3}, Name: "good"}}
	a := &Service{opt: Options{Node: &base.Node{Fleet: &fleet.Fleet{
		Topology: fleet.Standalone(uuid.Nil), Nodes: func(context.Context) []api.ClusterNode { return nil },
		Local: owner{errs: map[uuid.UUID]error{{1}: rules.NotFound("gone").Because(api.ReasonVolumeNotFound), {2}: rules.Conflict("refused")}},
	}}}}
	for step, want := range map[string]string{stepUpload: "volume released: gone", stepHandOver: "volume fenced: refused"} {
		if outcomes, err := a.stepVolumes(t.Context(), all, api.StandbyStep{Step: step}); fmt.Sprint(err) != want || !outcomes[2].Restored {
			t.Errorf("%s: %v, %+v", step, err, outcomes)
		}
	}
}

func TestUnmapKeepsTheSitesOwnTargets(t *testing.T) {
	theirs, own := catalog.LUN{Volume: uuid.UUID{1}}, catalog.LUN{Number: 1, Volume: uuid.UUID{2}}
	s := catalog.State{Targets: []catalog.Target{
		{Name: "emptied", LUNs: []catalog.LUN{theirs}}, {Name: "shared", LUNs: []catalog.LUN{theirs, own}}, {Name: "published"}, {Name: "idle"},
	}}
	err := unmap(&s, []standby.Volume{{ID: theirs.Volume}}, []api.ExportedTarget{{Name: "published"}, {Name: "shared"}})
	if want := []catalog.Target{{Name: "shared", LUNs: []catalog.LUN{own}}, {Name: "idle"}}; err != nil || !reflect.DeepEqual(s.Targets, want) {
		t.Errorf("%+v, %v", s.Targets, err)
	}
}

func TestInheritTokens(t *testing.T) {
	s := catalog.State{Tokens: []catalog.Token{{Name: "ops", Hash: "own"}, {Name: "old", Hash: "revoked there", HandedOver: true}}}
	want := []catalog.Token{{Name: "ops", Hash: "own"}, {Name: "ops-2", Hash: "theirs"}}
	for _, warnings := range []int{2, 0} { // a repetition changes nothing
		if got := inheritTokens(&s, []catalog.Token{{Name: "ops", Hash: "theirs"}}); len(got) != warnings || !slices.Equal(s.Tokens, want) {
			t.Errorf("%+v, with warnings %q", s.Tokens, got)
		}
	}
}
