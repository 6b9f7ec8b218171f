package gateway_test

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
)

func TestWitnessHoldsTheNewestWrites(t *testing.T) {
	for _, uploaded := range []bool{false, true} {
		RunWorld(t, 1, func(w *SimWorld) {
			t, s := w.T, NewPlacedSite(w, "abw")
			first, second, witness := s.Nodes[0], s.Nodes[1], s.Nodes[2]
			s.AwaitSurvival("Survives the loss of any 1 node or zone a or zone b or zone w.")
			WantConflict(t, s.Move(witness), "is a witness")
			if _, err := w.NewHost(Initiator).Login(witness, IQN); err == nil || len(s.Listed(witness).Portals) > 0 {
				t.Error("the witness offers a portal")
			}
			NoError(t, ErrorOf(witness.Client.ChangeVolume(t.Context(), "v", api.ChangeVolume{Cache: new("pinned")})))

			second.Crash()
			s.AwaitSurvival("Does not survive the loss of node a1 or node a3 or zone a or zone w.")
			if !uploaded {
				s.Link(s.Options.Bucket).Cut("")
			}
			s.Disk.MustFill('b')
			if uploaded {
				NoError(t, first.Client.Drain(t.Context()))
			}
			s.Crash()
			NoError(t, witness.Start())
			NoError(t, second.Start())
			s.Await("the second server takes over", func() bool { return second.Gateway().Parts.Member.Ready() == nil && s.Owns(second) })
			s.Disk.MustHoldAt(second, 'b')
			s.Disk.MustFill('c')

			s.Link(s.Options.Bucket).Heal()
			NoError(t, s.Start())
			s.AwaitSettled()
			s.Disk.MustHoldAt(first, 'c')
			if strings.Contains(w.Logs(), "cannot pin") {
				t.Error("the witness tried to pin the volume")
			}
		})
	}
}

func TestRestoreThroughAWitness(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, s := w.T, NewPlacedSite(w, "aaw")
		ctx, c := t.Context(), s.Nodes[2].Client
		NoError(t, s.Client().Drain(ctx))
		NoError(t, c.UnmapLUN(ctx, IQN, 0))
		NoError(t, c.DeleteVolume(ctx, "v", api.DeleteVolume{}))
		NoError(t, RetrySimulated(func() error {
			return ErrorOf(c.RestoreVolume(ctx, api.RestoreVolume{From: s.Options.Bucket.URL, Volume: "v"}))
		}))
		NoError(t, ErrorOf(c.MapLUN(ctx, IQN, api.MapLUN{Volume: "v"})))
		s.AwaitSettled()
		s.Disk.MustHoldAt(s.Nodes[0], 'a')
	})
}

func TestMoveAndMaintenance(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, s := w.T, NewPlacedSite(w, "abca")
		ctx, c, target := t.Context(), s.Client(), s.Nodes[3] // whose replica displaces the owner's
		epoch := s.State().Configurations[0].Epoch
		NoError(t, s.Move(target))
		s.AwaitSettled()
		if now := s.State().Configurations[0].Epoch; !s.Owns(target) || now != epoch+1 {
			t.Fatalf("moved: %t, after %d handovers", s.Owns(target), now-epoch)
		}
		s.AwaitSurvival("Survives the loss of any 1 node or zone a or zone b or zone c.")

		NoError(t, c.StartMaintenance(ctx, target.Name, api.StartMaintenance{DurationSeconds: 3600}))
		s.Await("the node can be stopped", func() bool { return s.Listed(target).MaintenancePending == "" })
		if s.Owns(target) || !s.Holds(target) {
			t.Fatal("a node in maintenance must hold its replica, and not own it")
		}
		WantConflict(t, s.Move(target), "node a4 is in maintenance")
		NoError(t, target.Stop())
		s.Await("the absence is planned", func() bool { return s.Problems() == "notice node_down;" })
		s.Disk.MustFill('b')

		NoError(t, c.StartMaintenance(ctx, "a2", api.StartMaintenance{DurationSeconds: 3600}))
		s.Await("a second node must not stop", func() bool { return strings.Contains(s.Listed(s.Nodes[1]).MaintenancePending, "volume v") })
		NoError(t, c.EndMaintenance(ctx, "a2"))

		NoError(t, c.StartMaintenance(ctx, target.Name, api.StartMaintenance{DurationSeconds: 1}))
		s.Await("the absence is overdue", func() bool { return s.Problems() == "warning node_down;" })
		NoError(t, target.Start())
		s.Await("the volume returns", func() bool { return s.Owns(target) })
		s.Disk.MustHoldAt(target, 'b')
		if v, err := c.Volume(ctx, "v"); err != nil || v.PreferredOwnerName != target.Name {
			t.Errorf("%q is preferred (%v)", v.PreferredOwnerName, err)
		}
		NoError(t, c.ReleaseVolume(ctx, "v"))
		if v, err := c.Volume(ctx, "v"); err != nil || v.PreferredOwner != "" {
			t.Errorf("after a release, %q is preferred (%v)", v.PreferredOwner, err)
		}
	})
}

func TestUnservedVolumeIsRebuiltAtOnce(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		s := NewPlacedSite(w, "aaaaa")
		s.Await("all nodes vote", func() bool { return s.Nodes[0].Gateway().Parts.Member.SpareVoters() == 2 })
		s.AwaitSurvival("Survives the loss of any 1 node. All running nodes are in one zone.")
		holders := Those(s.Nodes, s.Holds)
		holders[0].Crash()
		holders[1].Crash()
		s.Await("the failed replicas are not needed", func() bool { return !s.Holds(holders[0]) && !s.Holds(holders[1]) })
		s.Disk.MustHoldAt(holders[2], 'a')
		s.Disk.MustFill('b')
	})
}

// TestStopAndStartTheWholeCluster follows docs/operate/clustering.md.
func TestStopAndStartTheWholeCluster(t *testing.T) {
	testtier.SlowUnderRace(t)
	for _, zones := range []string{"abw", "aaabb"} {
		RunWorld(t, 1, func(w *SimWorld) {
			t, s := w.T, NewPlacedSite(w, zones)
			for round := range byte(2) {
				s.Disk.MustFill('b' + round)
				s.Disk.Session.Close()
				for _, n := range s.Nodes {
					NoError(t, n.Client.Drain(t.Context()))
				}
				NoError(t, s.Stop())
				time.Sleep(time.Hour)
				order := slices.Clone(s.Nodes)
				if round == 1 {
					slices.Reverse(order)
				}
				for _, n := range order {
					NoError(t, n.Start())
					time.Sleep(5 * time.Second)
				}
				s.AwaitSettled()
				s.Disk.MustHoldAt(s.Nodes[0], 'b'+round)
			}
		})
	}
}

func TestPlacementNeedsLevel5(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		s := PlacedSite{WorldSite: w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 2, Level: 4})}
		t, ctx, c := w.T, w.T.Context(), s.Client()
		WorldDisk(s.Nodes[0], api.CreateVolume{})
		WantConflict(t, s.Move(s.Nodes[1]), "finalize")
		WantConflict(t, c.StartMaintenance(ctx, "a1", api.StartMaintenance{DurationSeconds: 60}), "finalize")
		s.Options.Configure = func(c *config.Config) { c.Cluster.Witness = true }
		witness := s.AddNode()
		NoError(t, witness.Start())
		token, err := c.NewToken(ctx, api.NewToken{})
		NoError(t, err)
		WantConflict(t, witness.Client.JoinCluster(ctx, api.JoinCluster{Token: token.Token}), "finalize")
		if witness.Client.InitCluster(ctx) == nil {
			t.Error("a witness has created a cluster")
		}
	})
}

func TestOwnerReportsItsLoad(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		s := NewPlacedSite(w, "aaa")
		var load atomic.Int64
		id := s.State().Volumes[0].ID
		s.Nodes[0].Gateway().Parts.Member.Raft.Measure(func(r *cluster.Report) { load.Store(r.Volumes[id].Load) })
		s.Await("the writes are reported", func() bool {
			s.Disk.MustFill('b')
			return load.Load() >= 3
		})
		s.Await("the volume is idle", func() bool { return load.Load() == 0 })
	})
}

func TestMaintenanceLeavesAQuorumAndAServer(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, s := w.T, NewPlacedSite(w, "abw")
		s.AwaitSurvival("Survives the loss of any 1 node or zone a or zone b or zone w.")
		maintain := func(n *SimNode) error {
			return n.Client.StartMaintenance(t.Context(), n.Cfg.Cluster.Listen, api.StartMaintenance{DurationSeconds: 3600})
		}
		results := make(chan error)
		for _, n := range s.Nodes[:2] {
			go func() { results <- maintain(n) }()
		}
		a, b := <-results, <-results
		if a != nil {
			a, b = b, a
		}
		NoError(t, a)
		WantConflict(t, b, "no server")
		WantConflict(t, maintain(s.Nodes[2]), "no quorum")
	})
}

func TestMemberThatCannotBeAWitness(t *testing.T) {
	for level, warning := range map[int]string{4: "no effect, because " + gateway.BelowLevel5, 5: "no effect, because " + gateway.LastServer} {
		RunWorld(t, 1, func(w *SimWorld) {
			s := PlacedSite{WorldSite: w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 2, Level: level})}
			disk := WorldDisk(s.Nodes[0], api.CreateVolume{})
			disk.MustFill('a')
			for _, n := range slices.Backward(s.Nodes) {
				NoError(w.T, n.Stop())
				n.Cfg.Cluster.Witness = true
				if faults := n.Cfg.Complete(); faults != nil {
					w.T.Fatal(faults)
				}
				NoError(w.T, n.Start())
				s.Await("the node has its role", func() bool {
					return n.Gateway().Parts.Member.Ready() == nil && s.Listed(n).Witness == (level == 5 && n != s.Nodes[0])
				})
			}
			s.Await(warning, func() bool { return strings.Contains(w.Logs(), warning) })
			disk.MustHoldAt(s.Nodes[0], 'a')
		})
	}
}

func TestOneServerRemainsIfAllBecomeWitnessesAtOnce(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		s := NewPlacedSite(w, "abw")
		s.Disk.MustFill('a')
		servers := s.Nodes[:2]
		for _, n := range servers {
			n.Crash()
		}
		for _, n := range servers {
			_ = n.Stop()
			n.Cfg.Cluster.Witness = true
			if faults := n.Cfg.Complete(); faults != nil {
				w.T.Fatal(faults)
			}
			NoError(w.T, n.Start())
		}
		var serving []*SimNode
		s.Await("one node serves", func() bool {
			serving = Those(servers, func(n *SimNode) bool {
				return n.Gateway().NoWitness() == gateway.LastServer && n.Gateway().Parts.Member.Ready() == nil
			})
			return len(serving) == 1
		})
		s.Disk.MustHoldAt(serving[0], 'a')
	})
}

// A new owner that is still opening a volume would wait for the replica on the stopped node.
func TestMaintenanceWaitsForTheNewOwner(t *testing.T) {
	for _, asker := range []string{"command", "dashboard"} {
		RunWorld(t, 1, func(w *SimWorld) {
			t, s := w.T, NewPlacedSite(w, "abc")
			owner, other := s.OwnerAndOther("v")
			s.Disk.Session.Close()
			for _, n := range s.Nodes {
				n.SlowDown(100 * time.Millisecond)
			}
			mayStop := func() bool {
				n := s.Listed(owner)
				if asker == "dashboard" {
					o, err := other.Client.Overview(t.Context())
					NoError(t, err)
					n = o.Nodes[slices.IndexFunc(o.Nodes, func(x api.NodeOverview) bool { return x.ID == n.ID })].ClusterNode
				}
				return n.MaintenanceUntil != nil && n.MaintenancePending == ""
			}
			NoError(t, other.Client.StartMaintenance(t.Context(), owner.Name, api.StartMaintenance{DurationSeconds: 3600}))
			for began := time.Now(); !mayStop(); time.Sleep(10 * time.Millisecond) {
				if time.Since(began) > time.Minute {
					t.Fatal(s.Listed(owner).MaintenancePending)
				}
			}
			next, _ := s.OwnerAndOther("v")
			if v, err := next.Client.Volume(t.Context(), "v"); err != nil || v.State != "available" {
				t.Errorf("the %s lets the node stop while the volume is %s (%v)", asker, v.State, err)
			}
		})
	}
}
