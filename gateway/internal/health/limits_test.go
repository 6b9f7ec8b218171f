package health

import (
	"slices"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/rules"
)

func TestLimitsWarn(t *testing.T) {
	p := Evaluate(Input{
		Overview: &api.Overview{Volumes: []api.VolumeSummary{{Name: "a"}, {Name: "b", NearLimit: "clones"}, {Name: "c", NearLimit: "clones", Trashed: true}}},
		Limits:   []rules.Limit{{What: "volumes", Used: 89, Max: 100}, {What: "deleted volumes", Used: 90, Max: 100}},
	})
	if len(p) != 2 || !slices.Equal(p[0].Volumes, []string{"b"}) || p[1].ID != "limit_near:deleted-volumes" || Verdict(p) != api.SeverityWarning {
		t.Errorf("%+v", p)
	}
}
