package health

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func TestInterruptedImportBecomesAWarning(t *testing.T) {
	in := healthy()
	now := in.Overview.Time
	for i, u := range []api.UnfinishedImport{
		{Node: "a"}, // running
		{Node: "a", Interrupted: now.Add(-6 * 24 * time.Hour)},
		{Node: "removed"},
		{Node: "a", Interrupted: now.Add(-8 * 24 * time.Hour)},
	} {
		in.Volumes[i].UnfinishedImport, in.Volumes[i].Created = &u, now
		in.Overview.Volumes[i].State, in.Overview.Volumes[i].ObjectBytes = "importing", 1<<30
	}
	p := Evaluate(in)
	if len(p) != 2 || p[0].Severity != api.SeverityWarning || p[0].Action != "" || !slices.Equal(p[0].Volumes, []string{"v3"}) {
		t.Fatalf("%+v", p)
	}
	if p[1].Severity != api.SeverityNotice || !slices.Equal(p[1].Volumes, []string{"v1", "v2"}) || !strings.Contains(p[1].Summary, "2 GiB") {
		t.Errorf("%+v", p[1])
	}
}
