package statuscmd

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestStatusDoesNotVouchForSilentOwners(t *testing.T) {
	site := summarizeSite(api.Overview{
		Nodes: []api.NodeOverview{{Status: &api.Status{Sessions: 1}}, {Status: &api.Status{Sessions: 2}}, {}},
		Volumes: []api.VolumeSummary{
			{Name: "a", State: "available", ContractMet: true, DirtyBytes: 1024, RPOSeconds: 7, FullInSeconds: new(90.0)},
			{Name: "b", State: "degraded", DirtyBytes: 1024, RPOSeconds: 2, FullInSeconds: new(30.0)},
			{Name: "c", State: "standby", Stale: true},
		},
	})
	var out strings.Builder
	printStatus(&out, site.widen(api.Status{Member: true}), api.Health{}, false)
	for _, want := range []string{
		"3 (1 available, 1 degraded, 1 not reporting)", "Durability\tunknown for 1 volume; otherwise NOT MET by volume b",
		"Dirty\t2 KiB", "Forecast\tunknown for 1 volume", "the last 7s; full in 30s", "Sessions\t3",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("missing %q in\n%s", want, &out)
		}
	}
}
