package cluster

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestQuorumOfANewVolumeNeedsItsPeers(t *testing.T) {
	for name, create := range map[string]func(PlacedSite) error{
		"clone": func(s PlacedSite) error {
			return ErrorOf(s.Client().CloneVolume(s.W.T.Context(), "v", api.CloneVolume{Name: "new"}))
		},
		"restore": func(s PlacedSite) error {
			t, b := s.W.T, s.W.NewBucket("second")
			other := s.W.NewSite("b", SiteOptions{Bucket: b})
			WorldDisk(other.Nodes[0], api.CreateVolume{Flush: "object"}).MustFill('a')
			other.Crash()
			NoError(t, ErrorOf(s.Client().RestoreVolume(t.Context(), api.RestoreVolume{From: b.URL, Volume: "v", As: "new", Force: true})))
			return ErrorOf(s.Client().ChangeVolume(t.Context(), "new", api.ChangeVolume{Ack: new("quorum"), Flush: new("quorum")}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			RunWorld(t, 1, func(w *SimWorld) {
				t, s := w.T, NewPlacedSite(w, "xyw")
				s.Nodes[1].LoseBuckets(0)
				s.Nodes[2].LoseBuckets(0)
				NoError(t, create(s))
				NoError(t, ErrorOf(s.Client().MapLUN(t.Context(), IQN, api.MapLUN{Volume: "new"})))
				d, err := s.Disk.Session.Attach(1)
				NoError(t, err)
				s.Nodes[0].MustLackQuorum("new", d)
				d.MustHoldAt(s.Nodes[0], 'a')

				s.Nodes[2].Mend() // the witness is a copy too
				s.Await("the policy is met", func() bool { return s.Nodes[0].DescribeVolume("new").ContractMet })
				s.MustFillQuorum(d, 'b')
				s.Nodes[0].Wipe()
				s.Nodes[1].Mend()
				time.Sleep(30 * time.Second)
				d.MustHoldAt(s.Nodes[1], 'b')
			})
		})
	}
}

func TestQuorumGrowsAndShrinksWithTheCluster(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		s := PlacedSite{WorldSite: w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first")})}
		founder := s.Nodes[0]
		d := WorldDisk(founder, api.CreateVolume{})
		d.MustFill('a')
		NoError(t, founder.Client.Drain(ctx)) // a second replica now needs the bucket
		NoError(t, founder.Client.InitCluster(ctx))
		NoError(t, RetrySimulated(func() error {
			return ErrorOf(founder.Client.ChangeVolume(ctx, "v", api.ChangeVolume{Ack: new("quorum"), Flush: new("quorum")}))
		}))
		d.MustHoldAt(founder, 'a')
		d.MustFill('b')
		if v := founder.DescribeVolume("v"); !v.ContractMet || v.Survives.Text != "none" {
			t.Errorf("alone: contract met: %t, survives %s", v.ContractMet, v.Survives.Text)
		}

		second := s.AddNode()
		NoError(t, second.Start())
		token, err := founder.Client.NewToken(ctx, api.NewToken{})
		NoError(t, err)
		NoError(t, second.Client.JoinCluster(ctx, api.JoinCluster{Token: token.Token}))
		second.LoseBuckets(0)
		s.Await("the volume is placed on both nodes", func() bool { return len(s.State().Volumes[0].Placement) == 2 })
		founder.MustLackQuorum("v", d)

		id := s.Listed(second).ID
		NoError(t, founder.Client.ChangeNode(ctx, id, api.ChangeNode{State: "draining"}))
		d.MustFill('c')
		NoError(t, founder.Client.ChangeNode(ctx, id, api.ChangeNode{State: "up"}))
		// The request returns once Raft has committed it, which can be before an owner has seen it.
		s.Await("the owner counts the second node again", func() bool { return !founder.DescribeVolume("v").ContractMet })
		founder.MustLackQuorum("v", d)
		second.Mend()
		s.MustFillQuorum(d, 'd')

		// A volume is not placed on a node that is offline, but its quorum still counts that node.
		second.Crash()
		time.Sleep(10 * time.Second)
		NoError(t, ErrorOf(founder.Client.CreateVolume(ctx, api.CreateVolume{Name: "new", SizeBytes: 1 << 20, Target: IQN, LUN: new(1)})))
		d, err = d.Session.Attach(1)
		NoError(t, err)
		founder.MustLackQuorum("new", d)
	})
}

// With -v, it prints the time from the request for a clone to its first acknowledged write.
func TestCloneTakesItsFirstWriteSoon(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, s := w.T, NewPlacedSite(w, "xyz")
		for _, n := range s.Nodes {
			n.SyncDelay.Store(int64(time.Millisecond))
		}
		NoError(t, ErrorOf(s.Client().CreateSnapshot(t.Context(), "v", api.CreateSnapshot{Name: "s"})))
		var times []time.Duration
		for lun := 1; lun <= 9; lun++ {
			time.Sleep(time.Second)
			began, r := time.Now(), api.CloneVolume{Snapshot: "s", Name: fmt.Sprint("clone", lun), Target: IQN, LUN: &lun}
			NoError(t, ErrorOf(s.Nodes[lun%3].Client.CloneVolume(t.Context(), "v", r)))
			d, err := s.Disk.Session.Attach(lun)
			NoError(t, err)
			s.MustFillQuorum(d, byte(lun))
			times = append(times, time.Since(began).Round(time.Millisecond))
		}
		slices.Sort(times)
		t.Logf("with the bucket %s away: median %s of %v", RoundTrip, times[len(times)/2], times)
		if limit := 30 * RoundTrip; slices.Max(times) > limit {
			t.Errorf("a clone took more than %s", limit)
		}
	})
}

func TestDeletedJournalIsNoCopy(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, s := w.T, NewPlacedSite(w, "xyz")
		s.Nodes[1].DeleteJournalFiles()
		s.Nodes[2].DeleteJournalFiles()
		time.Sleep(10 * time.Second)
		s.Nodes[0].MustLackQuorum("v", s.Disk)
		for _, n := range s.Nodes[1:] { // as the runbook says
			NoError(t, n.Client.Drain(t.Context()))
			NoError(t, n.Stop())
			n.DeleteJournalFiles()
			NoError(t, n.Start())
		}
		s.AwaitSettled()
		s.MustFillQuorum(s.Disk, 'b')
	})
}

func TestDeletedJournalGetsNoVolume(t *testing.T) {
	for name, delay := range map[string]time.Duration{"noticed": 20 * time.Second, "not noticed yet": 0} {
		t.Run(name, func(t *testing.T) {
			RunWorld(t, 1, func(w *SimWorld) {
				t, s := w.T, NewPlacedSite(w, "xyw")
				sound, damaged := s.Nodes[0], s.Nodes[1]
				damaged.DeleteJournalFiles()
				time.Sleep(delay)
				NoError(t, sound.Client.StartMaintenance(t.Context(), s.Listed(sound).ID, api.StartMaintenance{DurationSeconds: 3600}))
				time.Sleep(20 * time.Second)
				if raft := sound.Gateway().Parts.Member.Raft; !s.Owns(sound) || s.Holds(damaged) || raft.MaintenancePending(raft.ID()) == "" {
					t.Fatalf("the cluster relies on the damaged node: %+v", s.State().Configurations[0])
				}
				s.MustFillQuorum(s.Disk, 'b')
				v, err := damaged.Client.CreateVolume(t.Context(), api.CreateVolume{Name: "new", SizeBytes: 1 << 20})
				if err != nil || v.OwnerName != sound.Name || v.Epoch != 1 {
					t.Errorf("a new volume is at %s in epoch %d: %v", v.OwnerName, v.Epoch, err)
				}
			})
		})
	}
}

// Only the owner's open files have the dirty data, so it must stay the owner until it has uploaded.
func TestDeletedJournalsOfAllNodesAreUploaded(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, s := w.T, NewPlacedSite(w, "xyz")
		NoError(t, ErrorOf(s.Client().ChangeVolume(t.Context(), "v", api.ChangeVolume{RecoveryPointSeconds: new(3600.0)})))
		time.Sleep(time.Second)
		link := s.Link(s.Options.Bucket)
		link.Cut("")
		s.Disk.MustFill('b')
		for _, n := range s.Nodes {
			n.DeleteJournalFiles()
		}
		time.Sleep(20 * time.Second)
		if v := s.Nodes[0].DescribeVolume("v"); v.ContractMet || v.DirtyBytes == 0 {
			t.Errorf("contract met: %t, with %d dirty bytes", v.ContractMet, v.DirtyBytes)
		}
		link.Heal()
		s.Await("the write is uploaded", func() bool { return s.Nodes[0].DescribeVolume("v").DirtyBytes == 0 })
		s.Disk.MustHoldAt(s.Nodes[0], 'b')
	})
}
