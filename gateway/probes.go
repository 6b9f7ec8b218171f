package gateway

import (
	"cmp"
	"fmt"
	"net/http"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/fleet"
)

// unhealthyAfter is how long the journal disk may hang before the probes fail.
const unhealthyAfter = time.Minute

// withProbes serves /healthz and /readyz in front of next. They need no token, so they do constant
// work and reveal no names or addresses.
func (n *Node) withProbes(topology fleet.Topology, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var problem string
		switch r.URL.Path {
		case "/healthz":
			problem = n.unhealthy()
		case "/readyz":
			problem = cmp.Or(n.unhealthy(), n.unready(topology))
		default:
			next.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Cache-Control", "no-store")
		if problem != "" {
			http.Error(w, problem, http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	})
}

func (n *Node) unhealthy() string {
	if n.engine.JournalHung() >= unhealthyAfter {
		return "journal disk hung"
	}
	return ""
}

func (n *Node) unready(topology fleet.Topology) string {
	if n.stopping.Load() {
		return "stopping"
	} else if n.unjoined.Load() != nil {
		return "not joined"
	} else if n.engine.JournalStalled() >= unhealthyAfter { // a hung disk is unhealthy too
		return "journal disk full"
	}
	var s api.Status
	topology.Describe(&s) // sets these fields only if something is wrong
	if s.State == api.NotServing {
		return s.Cluster
	}
	return s.State
}
