package paths

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestStoppingANode(t *testing.T) {
	const cutOff = "host db1 has no working path through another node"
	for name, c := range map[string]struct {
		at     string
		change func(*site)
		want   string
	}{
		"another path":            {"ab", unchanged, ""},
		"not logged in there":     {"b", unchanged, ""},
		"not connected":           {"", unchanged, ""},
		"the only path":           {"a", unchanged, cutOff},
		"no disks":                {"a", func(s *site) { s.state.Targets[0].LUNs = nil }, ""},
		"of a second target":      {"abc", func(s *site) { s.addTarget("u"); s.logIn("u", "a") }, cutOff},
		"other is down":           {"ab", func(s *site) { s.kill(1, 0) }, cutOff},
		"other is silent":         {"ab", func(s *site) { s.logins["b"] = nil }, cutOff},
		"other is draining":       {"ab", func(s *site) { s.nodes[1].State = api.NodeDraining }, cutOff},
		"other is in maintenance": {"ab", func(s *site) { s.nodes[1].MaintenanceUntil = &s.now }, cutOff},
		"other has a bad link":    {"ab", func(s *site) { s.nodes[1].Unfit = &api.Unfit{Cause: api.UnfitLinks} }, cutOff},
		"other is not in use yet": {"ab", func(s *site) { s.logins["b"].Hosts[0].Unused = true }, cutOff},
		"other has just ended":    {"a", func(s *site) { s.logOut("b", 1) }, cutOff},
		"it is down already":      {"a", func(s *site) { s.kill(0, 0) }, ""},
		"it is silent":            {"ab", func(s *site) { s.logins["a"] = nil }, "it does not report its sessions, so hosts may depend on it"},
	} {
		s := newSite(c.at)
		s.nodes[0].MaintenanceUntil = &s.now
		c.change(s)
		n := s.nodes[0]
		s.view().DescribeNode(&n)
		if n.PathsPending != c.want || n.MaintenancePending != c.want || (len(n.CutsOff) == 1) != (c.want == cutOff) {
			t.Errorf("%s: %q, %q and %q; want %q", name, n.CutsOff, n.PathsPending, n.MaintenancePending, c.want)
		}
	}
}

func TestSurvivalCountsPaths(t *testing.T) {
	for name, c := range map[string]struct {
		at       string
		failures int
		change   func(*site)
		loss     string
	}{
		"all paths":          {"abc", 2, unchanged, ""},
		"not connected":      {"", 1, unchanged, ""},
		"enough paths":       {"ab", 1, unchanged, ""},
		"one path":           {"b", 1, unchanged, "node b"},
		"two failures":       {"ab", 2, unchanged, "nodes a and b"},
		"one zone":           {"ab", 1, func(s *site) { s.nodes[1].Zone = "a" }, "nodes a and b"},
		"one in maintenance": {"ab", 1, func(s *site) { s.nodes[0].MaintenanceUntil = &s.now }, "node b"},
		"only that one":      {"a", 1, func(s *site) { s.nodes[0].MaintenanceUntil = &s.now }, "node a"},
		"the only server":    {"a", 0, func(s *site) { s.nodes = s.nodes[:1] }, ""},
	} {
		s := newSite(c.at)
		c.change(s)
		got, want := api.ClusterSurvival{NodeFailures: c.failures, Zones: []string{"a", "b", "c"}}, ""
		if c.loss != "" {
			want = "The loss of " + c.loss + " would cut off host db1."
		}
		if s.view().Qualify(&got); strings.TrimSpace(got.Text) != want || (got.HostsAtRisk == nil) != (want == "") || got.NodeFailures != c.failures {
			t.Errorf("%s: got %+v, want %q", name, got, want)
		}
	}
}
