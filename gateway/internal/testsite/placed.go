package testsite

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
)

// PlacedSite is a cluster with the volume v, which its first node owns.
type PlacedSite struct {
	*WorldSite
	Disk *SimDisk
}

// NewPlacedSite makes a node for each letter of zones. The one in zone w is a witness.
func NewPlacedSite(w *SimWorld, zones string) PlacedSite {
	s := PlacedSite{WorldSite: w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: len(zones), Configure: func(c *config.Config) {
		c.Cluster.Zone = string(zones[c.Name[1]-'1'])
		c.Cluster.Witness = c.Cluster.Zone == "w"
	}})}
	s.Disk = WorldDisk(s.Nodes[0], api.CreateVolume{})
	s.AwaitSettled()
	s.Disk.MustFill('a')
	return s
}

func (s PlacedSite) State() *meta.State {
	return s.Nodes[slices.IndexFunc(s.Nodes, (*SimNode).Running)].Gateway().Parts.Member.Raft.State()
}

func (s PlacedSite) Owns(n *SimNode) bool {
	state := s.State()
	return state.Node(state.Configurations[0].Owner).Address == n.Cfg.Cluster.Listen
}

func (s PlacedSite) Holds(n *SimNode) bool {
	state := s.State()
	return slices.ContainsFunc(state.Configurations[0].InSync, func(m meta.Member) bool { return state.Node(m.Node).Address == n.Cfg.Cluster.Listen })
}

func (s PlacedSite) Await(what string, done func() bool) {
	s.W.T.Helper()
	for began := time.Now(); !done(); time.Sleep(250 * time.Millisecond) {
		if time.Since(began) > 3*time.Minute {
			c, _ := s.Client().Cluster(s.W.T.Context())
			s.W.T.Fatalf("never: %s\n%+v\n%s\n%s", what, c.Survives, s.Problems(), s.W.Logs())
		}
	}
}

func (s PlacedSite) AwaitSettled() {
	s.W.T.Helper()
	s.Await("three replicas are in sync", func() bool { return s.State().Redundancy() == meta.Redundancy{Volumes: 1} && s.Problems() == "" })
}

func (s PlacedSite) AwaitSurvival(text string) {
	s.W.T.Helper()
	s.Await(text, func() bool {
		o, err := s.Client().Overview(s.W.T.Context())
		if err != nil || o.Survives == nil {
			return false
		}
		ofVolumes, _, _ := strings.Cut(o.Survives.Text, " The loss of") // the test's host has one session
		return ofVolumes == text
	})
}

func (s PlacedSite) Problems() (text string) {
	h, err := s.Client().Health(s.W.T.Context())
	if err != nil {
		return err.Error()
	}
	for _, p := range h.Problems {
		if p.Code != api.ProblemSinglePath { // the test's host has one session
			text += fmt.Sprint(p.Severity, " ", p.Code, ";")
		}
	}
	return text
}

func (s PlacedSite) Listed(n *SimNode) api.ClusterNode {
	c, err := s.Client().Cluster(s.W.T.Context())
	NoError(s.W.T, err)
	return c.Nodes[slices.IndexFunc(c.Nodes, func(x api.ClusterNode) bool { return x.Address == n.Cfg.Cluster.Listen })]
}

func (s PlacedSite) Move(n *SimNode) error {
	return s.Client().MoveVolume(s.W.T.Context(), "v", api.MoveVolume{Node: n.Cfg.Cluster.Listen, TimeoutSeconds: 60})
}
