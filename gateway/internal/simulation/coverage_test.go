package simulation

import (
	"fmt"
	"maps"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// seedsForCoverage is how many seeds make every command succeed.
const seedsForCoverage = 1000

// exemptRoutes says why a route that is no GET has no action of its own.
var exemptRoutes = map[string]string{
	"testWebhook": "it changes nothing",
	"probeBucket": "it only writes and removes probe objects",

	"uploadVolume":   "a replica sends it when its journal fills",
	"checkSettings":  "a step of changeSettings between nodes",
	"checkPin":       "a step of changeVolume between nodes",
	"writeChunk":     "a step of importImage between nodes",
	"startPass":      "a step of beginImport between nodes",
	"applyDelta":     "a step of importImage between nodes",
	"snapshotStep":   "a step of createGroupSnapshot between nodes",
	"fenceVolume":    "a step of detachVolume between nodes",
	"repointStep":    "a step of repointBucket between nodes",
	"waitMirrorHere": "a step of waitMirror between nodes",
	"standbyStep":    "a step of promoteSite and handOverSite between nodes",
	"reloadNodeKeys": "a step of rotateKeys between nodes",
	"rewrapVolume":   "a step of rotateKeys between nodes",
}

var changingRoutes = sync.OnceValue(func() (ids []string) {
	for _, r := range api.Routes() {
		if r.Method != http.MethodGet {
			ids = append(ids, r.ID)
		}
	}
	return ids
})

func isCommand(a simAction) bool { return slices.Contains(changingRoutes(), a.name) }

func TestEveryRouteIsSimulated(t *testing.T) {
	actions := append(siteActions(), copyActions()...)
	for _, id := range changingRoutes() {
		if slices.ContainsFunc(actions, func(a simAction) bool { return a.name == id }) == (exemptRoutes[id] != "") {
			t.Errorf("route %s needs either an action in the simulation or an entry in exemptRoutes", id)
		}
	}
	for id := range exemptRoutes {
		if !slices.Contains(changingRoutes(), id) {
			t.Errorf("exemptRoutes has %s, which is no route", id)
		}
	}
}

// countRoutes counts the requests that really reach each route, until stop is called.
func (s *simulation) countRoutes() (stop func()) {
	var mu sync.Mutex
	counts := map[string]int{}
	routes := Those(api.Routes(), func(r api.Route) bool { return r.Method != http.MethodGet })
	for i := range routes {
		routes[i].Path = pathParameter.ReplaceAllString(routes[i].Path, "*")
	}
	s.world.OnAPI = func(_ *SimNode, method, requested string, status int) {
		mu.Lock()
		defer mu.Unlock()
		for _, r := range routes {
			if matches, _ := path.Match(r.Path, requested); matches && r.Method == method {
				counts[Either(status/100 == 2, "succeeded: ", "failed: ")+r.ID]++
			}
		}
	}
	return func() {
		mu.Lock()
		defer mu.Unlock()
		for name, n := range counts {
			s.counts[name] += n
		}
	}
}

var pathParameter = regexp.MustCompile(`{\w+}`)

const memoryHits = "reads from a memory that evicts constantly"

func checkCoverage(t *testing.T, counts map[string]int) {
	var report strings.Builder
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		fmt.Fprintf(&report, "\n%7d %s", counts[name], name)
	}
	for _, kind := range []string{recommendedSites, otherSites} {
		made, skipped := counts[kind+checksMade], counts[kind+checksSkipped]
		fmt.Fprintf(&report, "\nprogress at %s: %d checks made, %d skipped (%.1f %%)", kind, made, skipped, 100*float64(skipped)/float64(max(1, made+skipped)))
	}
	t.Logf("campaign: %d seeds passed%s", counts["seeds"], &report)
	if counts["seeds"] >= seedsForCoverage && counts[memoryHits] == 0 {
		t.Error("no read was served from memory")
	}
	for _, id := range changingRoutes() {
		if counts["seeds"] >= seedsForCoverage && exemptRoutes[id] == "" && counts["succeeded: "+id] == 0 {
			t.Errorf("route %s has never succeeded", id)
		}
	}
}
