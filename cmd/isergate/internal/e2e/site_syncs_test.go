package e2e

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

const slowSync = 380 * time.Millisecond

// slowDiskProblems report late work. None may blame a node, or say that a volume lacks copies.
var slowDiskProblems = []api.ProblemCode{api.ProblemUploadsBehind, api.ProblemRecoveryPointMissed, api.ProblemScheduleFailing}

// slowDownSyncs makes the disks of all nodes slow for a time. Every node must measure that, and the
// cluster must lengthen its leases instead of losing one.
func (s *runningSite) slowDownSyncs(length time.Duration) {
	owners, expired, term := s.owners(), s.expiredLeases(), s.nodes[0].number("isergate_cluster_term")
	s.syncs.set(slowSync)
	defer s.syncs.set(0)
	paces := make([][]float64, len(s.nodes))
	for end := time.Now().Add(length); time.Now().Before(end); time.Sleep(3 * time.Second) {
		for i, g := range s.nodes {
			paces[i] = append(paces[i], g.number("isergate_cluster_pace_seconds"))
		}
	}
	for i, samples := range paces {
		pace := medianOf(samples)
		s.t.Logf("campaign: node %d measures syncs of %.2f s, and at most %.2f s", i+1, pace, slices.Max(samples))
		if pace < slowSync.Seconds()/2 {
			s.t.Errorf("the syncs that node %d measures are not slow", i+1)
		}
	}
	if n := s.expiredLeases() - expired; n > 0 {
		s.t.Errorf("%d leases have expired", n)
	}
	moved := s.owners()
	maps.DeleteFunc(moved, func(volume, owner string) bool { return owners[volume] == owner })
	s.t.Logf("campaign: on slow disks, %d volumes have moved, with %.0f elections", len(moved), s.nodes[0].number("isergate_cluster_term")-term)
}

// owners returns the ID of each volume's owner.
func (s *runningSite) owners() map[string]string {
	var volumes []api.Volume
	s.nodes[0].json(&volumes, "volume", "list")
	owners := map[string]string{}
	for _, v := range volumes {
		owners[v.Name] = v.Owner
	}
	return owners
}

func (s *runningSite) expiredLeases() (n int) {
	for _, g := range s.nodes {
		n += strings.Count(fileText(s.t, g.dir+"/gateway.log"), "a node's lease has expired")
	}
	return n
}
