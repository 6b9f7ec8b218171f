package gateway

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/testtier"
)

// placedSite is a cluster with the volume v, which its first node owns.
type placedSite struct {
	*worldSite
	disk *simDisk
}

// newPlacedSite makes a node for each letter of zones. The one in zone w is a witness.
func newPlacedSite(w *simWorld, zones string) placedSite {
	s := placedSite{worldSite: w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: len(zones), configure: func(c *config.Config) {
		c.Cluster.Zone = string(zones[c.Name[1]-'1'])
		c.Cluster.Witness = c.Cluster.Zone == "w"
	}})}
	s.disk = worldDisk(s.nodes[0], api.CreateVolume{})
	s.awaitSettled()
	s.disk.mustFill('a')
	return s
}

func (s placedSite) state() *meta.State {
	return s.nodes[slices.IndexFunc(s.nodes, (*simNode).running)].gateway().member.Raft.State()
}

func (s placedSite) owns(n *simNode) bool {
	state := s.state()
	return state.Node(state.Configurations[0].Owner).Address == n.cfg.Cluster.Listen
}

func (s placedSite) holds(n *simNode) bool {
	state := s.state()
	return slices.ContainsFunc(state.Configurations[0].InSync, func(m meta.Member) bool { return state.Node(m.Node).Address == n.cfg.Cluster.Listen })
}

func (s placedSite) await(what string, done func() bool) {
	s.w.t.Helper()
	for began := time.Now(); !done(); time.Sleep(250 * time.Millisecond) {
		if time.Since(began) > 3*time.Minute {
			c, _ := s.client().Cluster(s.w.t.Context())
			s.w.t.Fatalf("never: %s\n%+v\n%s\n%s", what, c.Survives, s.problems(), s.w.logs())
		}
	}
}

func (s placedSite) awaitSettled() {
	s.w.t.Helper()
	s.await("three replicas are in sync", func() bool { return s.state().Redundancy() == meta.Redundancy{Volumes: 1} && s.problems() == "" })
}

func (s placedSite) awaitSurvival(text string) {
	s.w.t.Helper()
	s.await(text, func() bool {
		o, err := s.client().Overview(s.w.t.Context())
		if err != nil || o.Survives == nil {
			return false
		}
		ofVolumes, _, _ := strings.Cut(o.Survives.Text, " The loss of") // the test's host has one session
		return ofVolumes == text
	})
}

func (s placedSite) problems() (text string) {
	h, err := s.client().Health(s.w.t.Context())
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

func (s placedSite) listed(n *simNode) api.ClusterNode {
	c, err := s.client().Cluster(s.w.t.Context())
	noError(s.w.t, err)
	return c.Nodes[slices.IndexFunc(c.Nodes, func(x api.ClusterNode) bool { return x.Address == n.cfg.Cluster.Listen })]
}

func (s placedSite) move(n *simNode) error {
	return s.client().MoveVolume(s.w.t.Context(), "v", api.MoveVolume{Node: n.cfg.Cluster.Listen, TimeoutSeconds: 60})
}

func wantConflict(t *testing.T, err error, text string) {
	t.Helper()
	if api.CodeOf(err) != api.CodeConflict || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want a conflict with %q", err, text)
	}
}

func TestWitnessHoldsTheNewestWrites(t *testing.T) {
	for _, uploaded := range []bool{false, true} {
		runWorld(t, 1, func(w *simWorld) {
			t, s := w.t, newPlacedSite(w, "abw")
			first, second, witness := s.nodes[0], s.nodes[1], s.nodes[2]
			s.awaitSurvival("Survives the loss of any 1 node or zone a or zone b or zone w.")
			wantConflict(t, s.move(witness), "is a witness")
			if _, err := w.newHost(initiator).login(witness, iqn); err == nil || len(s.listed(witness).Portals) > 0 {
				t.Error("the witness offers a portal")
			}
			noError(t, errorOf(witness.client.ChangeVolume(t.Context(), "v", api.ChangeVolume{Cache: new("pinned")})))

			second.crash()
			s.awaitSurvival("Does not survive the loss of node a1 or node a3 or zone a or zone w.")
			if !uploaded {
				s.link(s.options.bucket).cut("")
			}
			s.disk.mustFill('b')
			if uploaded {
				noError(t, first.client.Drain(t.Context()))
			}
			s.crash()
			noError(t, witness.start())
			noError(t, second.start())
			s.await("the second server takes over", func() bool { return second.gateway().member.Ready() == nil && s.owns(second) })
			s.disk.mustHoldAt(second, 'b')
			s.disk.mustFill('c')

			s.link(s.options.bucket).heal()
			noError(t, s.start())
			s.awaitSettled()
			s.disk.mustHoldAt(first, 'c')
			if strings.Contains(w.logs(), "cannot pin") {
				t.Error("the witness tried to pin the volume")
			}
		})
	}
}

func TestRestoreThroughAWitness(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, s := w.t, newPlacedSite(w, "aaw")
		ctx, c := t.Context(), s.nodes[2].client
		noError(t, s.client().Drain(ctx))
		noError(t, c.UnmapLUN(ctx, iqn, 0))
		noError(t, c.DeleteVolume(ctx, "v", api.DeleteVolume{}))
		noError(t, retrySimulated(func() error {
			return errorOf(c.RestoreVolume(ctx, api.RestoreVolume{From: s.options.bucket.url, Volume: "v"}))
		}))
		noError(t, errorOf(c.MapLUN(ctx, iqn, api.MapLUN{Volume: "v"})))
		s.awaitSettled()
		s.disk.mustHoldAt(s.nodes[0], 'a')
	})
}

func TestMoveAndMaintenance(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, s := w.t, newPlacedSite(w, "abca")
		ctx, c, target := t.Context(), s.client(), s.nodes[3] // whose replica displaces the owner's
		epoch := s.state().Configurations[0].Epoch
		noError(t, s.move(target))
		s.awaitSettled()
		if now := s.state().Configurations[0].Epoch; !s.owns(target) || now != epoch+1 {
			t.Fatalf("moved: %t, after %d handovers", s.owns(target), now-epoch)
		}
		s.awaitSurvival("Survives the loss of any 1 node or zone a or zone b or zone c.")

		noError(t, c.StartMaintenance(ctx, target.name, api.StartMaintenance{DurationSeconds: 3600}))
		s.await("the node can be stopped", func() bool { return s.listed(target).MaintenancePending == "" })
		if s.owns(target) || !s.holds(target) {
			t.Fatal("a node in maintenance must hold its replica, and not own it")
		}
		wantConflict(t, s.move(target), "node a4 is in maintenance")
		noError(t, target.stop())
		s.await("the absence is planned", func() bool { return s.problems() == "notice node_down;" })
		s.disk.mustFill('b')

		noError(t, c.StartMaintenance(ctx, "a2", api.StartMaintenance{DurationSeconds: 3600}))
		s.await("a second node must not stop", func() bool { return strings.Contains(s.listed(s.nodes[1]).MaintenancePending, "volume v") })
		noError(t, c.EndMaintenance(ctx, "a2"))

		noError(t, c.StartMaintenance(ctx, target.name, api.StartMaintenance{DurationSeconds: 1}))
		s.await("the absence is overdue", func() bool { return s.problems() == "warning node_down;" })
		noError(t, target.start())
		s.await("the volume returns", func() bool { return s.owns(target) })
		s.disk.mustHoldAt(target, 'b')
		if v, err := c.Volume(ctx, "v"); err != nil || v.PreferredOwnerName != target.name {
			t.Errorf("%q is preferred (%v)", v.PreferredOwnerName, err)
		}
		noError(t, c.ReleaseVolume(ctx, "v"))
		if v, err := c.Volume(ctx, "v"); err != nil || v.PreferredOwner != "" {
			t.Errorf("after a release, %q is preferred (%v)", v.PreferredOwner, err)
		}
	})
}

func TestUnservedVolumeIsRebuiltAtOnce(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		s := newPlacedSite(w, "aaaaa")
		s.await("all nodes vote", func() bool { return s.nodes[0].gateway().member.SpareVoters() == 2 })
		s.awaitSurvival("Survives the loss of any 1 node. All running nodes are in one zone.")
		holders := those(s.nodes, s.holds)
		holders[0].crash()
		holders[1].crash()
		s.await("the failed replicas are not needed", func() bool { return !s.holds(holders[0]) && !s.holds(holders[1]) })
		s.disk.mustHoldAt(holders[2], 'a')
		s.disk.mustFill('b')
	})
}

// TestStopAndStartTheWholeCluster follows docs/operate/clustering.md.
func TestStopAndStartTheWholeCluster(t *testing.T) {
	testtier.SlowUnderRace(t)
	for _, zones := range []string{"abw", "aaabb"} {
		runWorld(t, 1, func(w *simWorld) {
			t, s := w.t, newPlacedSite(w, zones)
			for round := range byte(2) {
				s.disk.mustFill('b' + round)
				s.disk.session.close()
				for _, n := range s.nodes {
					noError(t, n.client.Drain(t.Context()))
				}
				noError(t, s.stop())
				time.Sleep(time.Hour)
				order := slices.Clone(s.nodes)
				if round == 1 {
					slices.Reverse(order)
				}
				for _, n := range order {
					noError(t, n.start())
					time.Sleep(5 * time.Second)
				}
				s.awaitSettled()
				s.disk.mustHoldAt(s.nodes[0], 'b'+round)
			}
		})
	}
}

func TestPlacementNeedsLevel5(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		s := placedSite{worldSite: w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: 2, level: 4})}
		t, ctx, c := w.t, w.t.Context(), s.client()
		worldDisk(s.nodes[0], api.CreateVolume{})
		wantConflict(t, s.move(s.nodes[1]), "finalize")
		wantConflict(t, c.StartMaintenance(ctx, "a1", api.StartMaintenance{DurationSeconds: 60}), "finalize")
		s.options.configure = func(c *config.Config) { c.Cluster.Witness = true }
		witness := s.addNode()
		noError(t, witness.start())
		token, err := c.NewToken(ctx, api.NewToken{})
		noError(t, err)
		wantConflict(t, witness.client.JoinCluster(ctx, api.JoinCluster{Token: token.Token}), "finalize")
		if witness.client.InitCluster(ctx) == nil {
			t.Error("a witness has created a cluster")
		}
	})
}

func TestOwnerReportsItsLoad(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		s := newPlacedSite(w, "aaa")
		var load atomic.Int64
		id := s.state().Volumes[0].ID
		s.nodes[0].gateway().member.Raft.Measure(func(r *cluster.Report) { load.Store(r.Volumes[id].Load) })
		s.await("the writes are reported", func() bool {
			s.disk.mustFill('b')
			return load.Load() >= 3
		})
		s.await("the volume is idle", func() bool { return load.Load() == 0 })
	})
}

func TestMaintenanceLeavesAQuorumAndAServer(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, s := w.t, newPlacedSite(w, "abw")
		s.awaitSurvival("Survives the loss of any 1 node or zone a or zone b or zone w.")
		maintain := func(n *simNode) error {
			return n.client.StartMaintenance(t.Context(), n.cfg.Cluster.Listen, api.StartMaintenance{DurationSeconds: 3600})
		}
		results := make(chan error)
		for _, n := range s.nodes[:2] {
			go func() { results <- maintain(n) }()
		}
		a, b := <-results, <-results
		if a != nil {
			a, b = b, a
		}
		noError(t, a)
		wantConflict(t, b, "no server")
		wantConflict(t, maintain(s.nodes[2]), "no quorum")
	})
}

func TestMemberThatCannotBeAWitness(t *testing.T) {
	for level, warning := range map[int]string{4: "no effect, because " + belowLevel5, 5: "no effect, because " + lastServer} {
		runWorld(t, 1, func(w *simWorld) {
			s := placedSite{worldSite: w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: 2, level: level})}
			disk := worldDisk(s.nodes[0], api.CreateVolume{})
			disk.mustFill('a')
			for _, n := range slices.Backward(s.nodes) {
				noError(w.t, n.stop())
				n.cfg.Cluster.Witness = true
				if faults := n.cfg.Complete(); faults != nil {
					w.t.Fatal(faults)
				}
				noError(w.t, n.start())
				s.await("the node has its role", func() bool {
					return n.gateway().member.Ready() == nil && s.listed(n).Witness == (level == 5 && n != s.nodes[0])
				})
			}
			s.await(warning, func() bool { return strings.Contains(w.logs(), warning) })
			disk.mustHoldAt(s.nodes[0], 'a')
		})
	}
}

func TestOneServerRemainsIfAllBecomeWitnessesAtOnce(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		s := newPlacedSite(w, "abw")
		s.disk.mustFill('a')
		servers := s.nodes[:2]
		for _, n := range servers {
			n.crash()
		}
		for _, n := range servers {
			_ = n.stop()
			n.cfg.Cluster.Witness = true
			if faults := n.cfg.Complete(); faults != nil {
				w.t.Fatal(faults)
			}
			noError(w.t, n.start())
		}
		var serving []*simNode
		s.await("one node serves", func() bool {
			serving = those(servers, func(n *simNode) bool { return n.gateway().noWitness == lastServer && n.gateway().member.Ready() == nil })
			return len(serving) == 1
		})
		s.disk.mustHoldAt(serving[0], 'a')
	})
}
