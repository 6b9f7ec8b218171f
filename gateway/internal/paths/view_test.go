package paths

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

// site has the servers a, b and c, each in its own zone, the witness w, and the host db1 with target t.
type site struct {
	now    time.Time
	state  catalog.State
	nodes  []api.ClusterNode
	logins map[string]*api.Logins
}

// newSite logs db1 in to the nodes whose letters it is given.
func newSite(at string) *site {
	s := &site{now: time.Now(), logins: map[string]*api.Logins{}}
	s.state.Hosts = []catalog.Host{{Name: "db1", Initiator: "i"}}
	s.addTarget("t")
	for id := range strings.SplitSeq("abcw", "") {
		s.nodes = append(s.nodes, api.ClusterNode{ID: id, Name: id, Zone: id, State: api.NodeUp, Alive: true, Witness: id == "w"})
		s.logins[id] = &api.Logins{ServingSeconds: 3600}
	}
	s.logIn("t", at)
	return s
}

func (s *site) addTarget(name string) {
	s.state.Targets = append(s.state.Targets, catalog.Target{Name: name, Host: "i", LUNs: []catalog.LUN{{}}, ACLs: []catalog.ACL{{Initiator: "i"}}})
}

func (s *site) logIn(target, at string) {
	for id := range strings.SplitSeq(at, "") {
		s.logins[id].Hosts = append(s.logins[id].Hosts, api.Login{Initiator: "i", Target: target, Seconds: 3600})
	}
}

func (s *site) logOut(id string, seconds float64) {
	s.logins[id].Hosts = []api.Login{{Initiator: "i", Target: "t", Absent: true, Seconds: seconds}}
}

func (s *site) kill(node int, ago time.Duration) {
	s.nodes[node].Alive, s.nodes[node].DownSince = false, new(s.now.Add(-ago))
}

func (s *site) view() *View { return New(&s.state, s.nodes, s.logins) }

func unchanged(*site) {}

func TestHostPaths(t *testing.T) {
	s := newSite("abc")
	s.addTarget("second")
	s.logIn("second", "a")
	s.kill(2, 0)
	if got := fmt.Sprint(s.view().HostPaths()); got != "map[i:[{a a up  false} {b b missing  false} {c c node down  false}]]" {
		t.Error(got)
	}
}

func TestForeignNamesAreQuoted(t *testing.T) {
	if got := HostNames([]string{"db1", "iqn.2026-11.x:y", "a\nb c"}); got != `hosts db1, iqn.2026-11.x:y and "a\nb c"` {
		t.Error(got)
	}
}
