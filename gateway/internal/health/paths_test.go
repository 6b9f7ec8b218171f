package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/paths"
)

// setPaths gives each host a target, and sessions with the nodes whose letters it lists. The nodes in
// restarted have just begun to serve.
func setPaths(in *Input, hosts map[string]string, restarted ...string) {
	var state catalog.State
	var nodes []api.ClusterNode
	logins := map[string]*api.Logins{}
	for _, n := range in.Overview.Nodes {
		nodes, logins[n.ID] = append(nodes, n.ClusterNode), &api.Logins{ServingSeconds: 3600}
	}
	for _, id := range restarted {
		logins[id].ServingSeconds = 1
	}
	for host, at := range hosts {
		state.Hosts = append(state.Hosts, catalog.Host{Name: host, Initiator: "iqn." + host})
		state.Targets = append(state.Targets, catalog.Target{Name: host, Host: "iqn." + host, LUNs: []catalog.LUN{{}}, ACLs: []catalog.ACL{{Initiator: "iqn." + host}}})
		for id := range strings.SplitSeq(at, "") {
			logins[id].Hosts = append(logins[id].Hosts, api.Login{Initiator: "iqn." + host, Target: host, Seconds: 3600})
		}
	}
	in.Paths = paths.New(&state, nodes, logins)
}

func TestManyHostsAreThreeNotices(t *testing.T) {
	in, hosts := healthy(), map[string]string{}
	for i := range 400 {
		hosts[fmt.Sprintf("h%03d", i)] = []string{"", "a", "ab", "abc"}[i%4]
	}
	setPaths(&in, hosts)
	problems := Evaluate(in)
	if len(problems) != 3 || Verdict(problems) != api.SeverityOK {
		t.Fatalf("%+v", problems)
	}
	for i, want := range []string{
		"100 hosts (h000, h004, h008, ...) have no session with any node, so the disks are not in use.",
		"100 hosts (h001, h005, h009, ...) have no session with nodes gw-b and gw-c, which leaves one path.",
		"100 hosts (h002, h006, h010, ...) have no session with node gw-c.",
	} {
		command := fmt.Sprintf("isergate host connect h%03d | ssh root@h%03[1]d sh", i)
		if p := problems[i]; p.Code != pathCodes[i] || p.Summary != want || p.Command != command || len(p.Hosts) != 100 {
			t.Errorf("%s: %q, %q, %d hosts", p.Code, p.Summary, p.Command, len(p.Hosts))
		}
	}
}

// judgePaths returns the open problems with their hosts.
func judgePaths(m *Monitor, hosts map[string]string, restarted ...string) (problems []api.Problem, text string) {
	in := healthy()
	setPaths(&in, hosts, restarted...)
	m.Judge(in)
	for _, p := range in.Overview.Problems {
		if !p.Dismissed {
			text += fmt.Sprint(p.Code, p.Hosts)
		}
	}
	return in.Overview.Problems, text
}

func TestMissingPathIsSteadyDuringARollingReboot(t *testing.T) {
	a := newAnnounced(t, "")
	for _, step := range []struct {
		at, restarted, want string
		messages            int // to the webhook
	}{
		{"bc", "", "path_missing[db1]", 1},
		{"c", "b", "path_missing[db1]", 0}, // not single_path
		{"bc", "a", "path_missing[db1]", 0},
		{"ab", "c", "", 1}, // the path is back, although a server has just started
		{"a", "c", "single_path[db1]", 1},
		{"", "a", "single_path[db1]", 0},
		{"", "", "host_disconnected[db1]", 2},
		{"", "b", "host_disconnected[db1]", 0},
		{"a", "bc", "", 1},
	} {
		problems, got := judgePaths(a.m, map[string]string{"db1": step.at}, strings.Split(step.restarted, "")...)
		if got != step.want {
			t.Fatalf("%+v: got %q", step, got)
		}
		a.minute(step.messages, problems...)
	}
}

func TestMoreHostsThanARecordNamesStaySteady(t *testing.T) {
	a, before, during := newAnnounced(t, ""), map[string]string{}, map[string]string{}
	for i := range 2 * maxNamed {
		before[fmt.Sprint("h", i)], during[fmt.Sprint("h", i)] = "bc", "c"
	}
	problems, want := judgePaths(a.m, before)
	a.minute(1, problems...)
	if _, got := judgePaths(a.m, during, "b"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestDismissedHostDoesNotHideAnother(t *testing.T) {
	m := newAnnounced(t, "").m
	hosts := map[string]string{"vm1": "a", "vm2": "b"}
	for _, host := range []string{"vm2", "vm1"} {
		if err := m.opt.Ledger.DismissHosts(t.Context(), "single_path", []string{host}); err != nil {
			t.Fatal(err)
		}
	}
	if problems, got := judgePaths(m, hosts); got != "" || len(problems) != 1 {
		t.Errorf("got %q of %+v", got, problems)
	}
	hosts["web"] = "a"
	if _, got := judgePaths(m, hosts); got != "single_path[web]" {
		t.Errorf("got %q", got)
	}
	if err := m.opt.Ledger.Dismiss(t.Context(), "single_path", nil); err != nil { // as an older release does
		t.Fatal(err)
	}
	if problems, _ := judgePaths(m, hosts); slices.ContainsFunc(problems, func(p api.Problem) bool { return !p.Dismissed }) {
		t.Errorf("got %+v", problems)
	}
}
