package paths

import (
	"testing"
	"time"
)

func TestGaps(t *testing.T) {
	const lacksC, lacksAll = "Host db1 has no session with node c", "Host db1 has no session with any node"
	for name, c := range map[string]struct {
		at     string
		change func(*site)
		want   string
	}{
		"all paths":              {"abc", unchanged, ""},
		"two of three":           {"ab", unchanged, lacksC},
		"one of three":           {"a", unchanged, "Host db1 has no session with nodes b and c"},
		"that node is down":      {"ab", func(s *site) { s.kill(2, time.Hour) }, ""},
		"that node is silent":    {"ab", func(s *site) { s.logins["c"] = nil }, ""},
		"that node is draining":  {"ab", func(s *site) { s.nodes[2].State = "draining" }, ""},
		"that node has started":  {"ab", func(s *site) { s.logins["c"].ServingSeconds = 59 }, ""},
		"another has started":    {"a", func(s *site) { s.logins["b"].ServingSeconds = 1 }, lacksC},
		"another is down":        {"a", func(s *site) { s.kill(1, 0) }, lacksC},
		"a reconnect":            {"ab", func(s *site) { s.logOut("c", 59) }, ""},
		"no reconnect":           {"ab", func(s *site) { s.logOut("c", 60) }, lacksC},
		"the host has booted":    {"a", func(s *site) { s.logins["a"].Hosts[0].Seconds = 59 }, ""},
		"a second target":        {"abc", func(s *site) { s.addTarget("u"); s.logIn("u", "ab") }, lacksC},
		"an unused target":       {"abc", func(s *site) { s.addTarget("u") }, lacksAll},
		"an unused ACL entry":    {"abc", func(s *site) { s.addTarget("u"); s.state.Targets[1].Host = "" }, ""},
		"a target without disks": {"a", func(s *site) { s.state.Targets[0].LUNs = nil }, ""},

		"no session":            {"", unchanged, lacksAll},
		"no name":               {"", func(s *site) { s.state.Hosts = nil }, ""},
		"the host reboots":      {"", func(s *site) { s.logOut("a", 179) }, ""},
		"a node just failed":    {"", func(s *site) { s.kill(0, time.Minute) }, ""},
		"a node stays off":      {"", func(s *site) { s.kill(0, time.Hour) }, lacksAll},
		"a node may have it":    {"", func(s *site) { s.logins["a"] = nil }, ""},
		"a node just restarted": {"", func(s *site) { s.logins["a"].ServingSeconds = 59 }, ""},
		"a rolling reboot":      {"", func(s *site) { s.logins["a"].ServingSeconds = 60 }, lacksAll},
		"a cold start": {"", func(s *site) {
			for _, l := range s.logins {
				l.ServingSeconds = 179
			}
		}, ""},
	} {
		s, got := newSite(c.at), ""
		c.change(s)
		if gaps := s.view().Gaps(s.now); gaps != nil {
			got = Summarize(gaps)
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
