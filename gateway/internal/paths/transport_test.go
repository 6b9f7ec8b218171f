package paths

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// sessionsOf parses sessions of db1 with target t, each as TRANSPORT:AGE with the age in seconds.
func (s *site) sessionsOf(text string) (sessions []api.Session) {
	for field := range strings.FieldsSeq(text) {
		transport, seconds, _ := strings.Cut(field, ":")
		age, _ := time.ParseDuration(seconds + "s")
		sessions = append(sessions, api.Session{
			Initiator: "i", Target: "t", Transport: transport, Started: s.now.Add(-age), Commands: 1, Connections: []string{"c"},
		})
	}
	return sessions
}

func describeMismatches(v *View) (text string) {
	for _, m := range v.Mismatches() {
		text += m.String()
		if !m.Lasting {
			text += ", in grace"
		}
	}
	return text
}

func TestMismatches(t *testing.T) {
	for _, c := range []struct{ ofName, ofTarget, a, b, want string }{
		{"", "", "tcp:99", "tcp:99", ""},
		{"", "", "iser:99", "iser:99", ""},
		{"", "", "iser:99", "tcp:99", "db1 uses TCP instead of iSER with node b"},
		{"", "", "iser:99", "tcp:5", "db1 uses TCP instead of iSER with node b, in grace"},
		{"", "", "tcp:99 iser:5", "tcp:99", "db1 uses TCP instead of iSER with nodes a and b, in grace"},
		{"iser", "", "tcp:99", "tcp:99", "db1 uses TCP instead of iSER with nodes a and b"},
		{"iser", "", "iser:5", "tcp:99", "db1 uses TCP instead of iSER with node b"},
		{"iser", "", "tcp:99 iser:5", "iser:9", "db1 uses TCP instead of iSER with node a, in grace"},
		{"iser", "", "tcp:99 tcp:5 iser:70", "iser:9", "db1 uses TCP instead of iSER with node a"},
		{"tcp", "iser", "iser:99", "tcp:99", "db1 uses iSER instead of TCP with node a"},
		{"", "iser", "tcp:99", "", "db1 uses TCP instead of iSER with node a"},
	} {
		s := newSite("")
		s.state.Hosts[0].Transport, s.state.Targets[0].Transport = c.ofName, c.ofTarget
		s.logins["a"], s.logins["b"] = FromSessions(s.now, s.now, s.sessionsOf(c.a)), FromSessions(s.now, s.now, s.sessionsOf(c.b))
		v := s.view()
		if got := describeMismatches(v); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
		paths := v.HostPaths()["i"]
		if marked := paths[0].WrongTransport || paths[1].WrongTransport; marked != (c.want != "") || paths[0].State != api.PathUp {
			t.Errorf("%+v: got the paths %+v", c, paths)
		}
	}
}

func TestNewlyStatedTransportHasAGracePeriod(t *testing.T) {
	var tracker Tracker
	s := newSite("")
	sessions := s.sessionsOf("tcp:3600")
	observe := func(after time.Duration, want string) {
		t.Helper()
		s.logins["a"] = tracker.Observe(s.now.Add(after), true, sessions, &s.state)
		if got := describeMismatches(s.view()); got != want {
			t.Errorf("after %s: got %q, want %q", after, got, want)
		}
	}
	observe(0, "")
	s.state.Hosts[0].Transport = "iser"
	observe(time.Second, "db1 uses TCP instead of iSER with node a, in grace")
	observe(PathGrace, "db1 uses TCP instead of iSER with node a, in grace")
	observe(PathGrace+time.Second, "db1 uses TCP instead of iSER with node a")
}

func TestTransportsOfAnOlderRelease(t *testing.T) {
	s := newSite("ab") // these logins have no transport
	s.logins["a"] = FromSessions(s.now, s.now, s.sessionsOf("iser:99"))
	if got := describeMismatches(s.view()); got != "" || LackTransports(s.logins["a"]) || !LackTransports(s.logins["b"]) {
		t.Fatalf("got %q for %v", got, fmt.Sprint(s.logins["a"], s.logins["b"]))
	}
	AddTransports(s.logins["b"], s.now, s.sessionsOf("tcp:99"))
	if got := describeMismatches(s.view()); got != "db1 uses TCP instead of iSER with node b" {
		t.Errorf("got %q", got)
	}
}
