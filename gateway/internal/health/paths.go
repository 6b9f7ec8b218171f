package health

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

// pathGrace is how long a host may take to log in to a second node, or to one that has restarted.
const pathGrace = 3 * time.Minute

// paths finds the hosts that are logged in to only one node. It needs the sessions of all nodes.
func (e *evaluation) paths() {
	settled := e.Overview.Time.Add(-pathGrace)
	logins, serving := map[string][]time.Time{}, 0
	for _, n := range e.Overview.Nodes {
		if n.Witness {
			continue
		}
		c := e.Conditions[n.ID]
		if c == nil || e.down[n.ID] != nil || n.Status.Started.After(settled) {
			return
		}
		serving++
		for host, since := range c.Hosts {
			logins[host] = append(logins[host], since)
		}
	}
	var hosts []string
	for host, since := range logins {
		if len(since) == 1 && since[0].Before(settled) {
			hosts = append(hosts, strconv.Quote(host))
		}
	}
	if serving < 2 || len(hosts) == 0 {
		return
	}
	slices.Sort(hosts)
	f, _ := e.problem(api.ProblemSinglePath, "")
	f.Summary = fmt.Sprintf("Only one node has a session with %s, so that node's failure would stop the I/O.", units.Names("host", hosts))
	f.Detail, f.Next, f.Command = strings.Join(hosts, ", "), "Log in to every node, and use multipath.", "isergate cluster sessions"
}
