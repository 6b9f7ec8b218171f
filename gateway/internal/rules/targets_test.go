package rules

import (
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

func TestAddMapping(t *testing.T) {
	const target = "iqn.2026-11.com.example:t"
	a, b, gone := uuid.New(), uuid.New(), uuid.New()
	s := &catalog.State{Volumes: []catalog.Volume{{ID: a, Name: "a"}, {ID: b, Name: "b"}, {ID: gone, Name: "c", Trash: catalog.Trash{Name: "c"}}}}
	for i, c := range []struct {
		id   uuid.UUID
		lun  *int
		want api.Reason
	}{
		{a, new(1), ""},
		{a, nil, api.ReasonAlreadyMapped},
		{b, new(1), api.ReasonLUNInUse},
		{gone, nil, api.ReasonVolumeDeleted},
		{uuid.New(), nil, api.ReasonVolumeNotFound},
		{b, nil, ""},
	} {
		if err := AddMapping(s, c.id, target, c.lun); (err == nil) != (c.want == "") || err != nil && api.ReasonOf(err) != c.want {
			t.Errorf("step %d: %v, want %q", i, err, c.want)
		}
	}
	if got := s.Target(target).LUNs; !slices.Equal(got, []catalog.LUN{{Number: 0, Volume: b}, {Number: 1, Volume: a}}) {
		t.Errorf("%+v", got)
	}
}
