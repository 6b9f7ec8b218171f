package gateway

import (
	"bytes"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func (n *simNode) describeVolume(name string) api.Volume {
	v, err := n.client.Volume(n.site.w.t.Context(), name)
	noError(n.site.w.t, err)
	return v
}

// mustLackQuorum checks that the reply, the barrier and the description agree.
func (n *simNode) mustLackQuorum(name string, d *simDisk) {
	t := n.site.w.t
	t.Helper()
	const reason = "needs 2 replicas in sync"
	v := n.describeVolume(name)
	inSync := those(v.Replicas, func(r api.Replica) bool { return r.InSync })
	if v.ContractMet || v.Survives.NodeFailures > 0 || len(inSync) != 1 || !strings.Contains(v.Reason, reason) {
		t.Errorf("contract met: %t (%s), survives %s, replicas %v", v.ContractMet, v.Reason, v.Survives.Text, v.Replicas)
	}
	_, err := n.client.WaitVolume(t.Context(), name, api.WaitVolume{Level: "quorum", TimeoutSeconds: 1})
	if api.CodeOf(err) != api.CodeTimeout || !strings.Contains(err.Error(), reason) {
		t.Errorf("the wait for level quorum: %v", err)
	}
	if block := stampedBlock(1); d.write(8192, block, true) == nil {
		t.Fatalf("a write was acknowledged, and is on %v", n.site.disksWith(block))
	}
}

// mustFillQuorum writes, and requires two disks to hold the data.
func (s *worldSite) mustFillQuorum(d *simDisk, b byte) {
	s.w.t.Helper()
	d.mustFill(b)
	if disks := s.disksWith(bytes.Repeat([]byte{b}, 4096)); len(disks) < 2 {
		s.w.t.Fatalf("a write was acknowledged, and is on %v", disks)
	}
}

func TestQuorumOfANewVolumeNeedsItsPeers(t *testing.T) {
	for name, create := range map[string]func(placedSite) error{
		"clone": func(s placedSite) error {
			return errorOf(s.client().CloneVolume(s.w.t.Context(), "v", api.CloneVolume{Name: "new"}))
		},
		"restore": func(s placedSite) error {
			t, b := s.w.t, s.w.newBucket("second")
			other := s.w.newSite("b", siteOptions{bucket: b})
			worldDisk(other.nodes[0], api.CreateVolume{Flush: "object"}).mustFill('a')
			other.crash()
			noError(t, errorOf(s.client().RestoreVolume(t.Context(), api.RestoreVolume{From: b.url, Volume: "v", As: "new", Force: true})))
			return errorOf(s.client().ChangeVolume(t.Context(), "new", api.ChangeVolume{Ack: new("quorum"), Flush: new("quorum")}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWorld(t, 1, func(w *simWorld) {
				t, s := w.t, newPlacedSite(w, "xyw")
				s.nodes[1].loseBuckets(0)
				s.nodes[2].loseBuckets(0)
				noError(t, create(s))
				noError(t, errorOf(s.client().MapLUN(t.Context(), iqn, api.MapLUN{Volume: "new"})))
				d, err := s.disk.session.attach(1)
				noError(t, err)
				s.nodes[0].mustLackQuorum("new", d)
				d.mustHoldAt(s.nodes[0], 'a')

				s.nodes[2].mend() // the witness is a copy too
				s.await("the policy is met", func() bool { return s.nodes[0].describeVolume("new").ContractMet })
				s.mustFillQuorum(d, 'b')
				s.nodes[0].wipe()
				s.nodes[1].mend()
				time.Sleep(30 * time.Second)
				d.mustHoldAt(s.nodes[1], 'b')
			})
		})
	}
}

func TestQuorumGrowsAndShrinksWithTheCluster(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, ctx := w.t, w.t.Context()
		s := placedSite{worldSite: w.newSite("a", siteOptions{bucket: w.newBucket("first")})}
		founder := s.nodes[0]
		d := worldDisk(founder, api.CreateVolume{})
		d.mustFill('a')
		noError(t, founder.client.Drain(ctx)) // a second replica now needs the bucket
		noError(t, founder.client.InitCluster(ctx))
		noError(t, retrySimulated(func() error {
			return errorOf(founder.client.ChangeVolume(ctx, "v", api.ChangeVolume{Ack: new("quorum"), Flush: new("quorum")}))
		}))
		d.mustHoldAt(founder, 'a')
		d.mustFill('b')
		if v := founder.describeVolume("v"); !v.ContractMet || v.Survives.Text != "none" {
			t.Errorf("alone: contract met: %t, survives %s", v.ContractMet, v.Survives.Text)
		}

		second := s.addNode()
		noError(t, second.start())
		token, err := founder.client.NewToken(ctx, api.NewToken{})
		noError(t, err)
		noError(t, second.client.JoinCluster(ctx, api.JoinCluster{Token: token.Token}))
		second.loseBuckets(0)
		s.await("the volume is placed on both nodes", func() bool { return len(s.state().Volumes[0].Placement) == 2 })
		founder.mustLackQuorum("v", d)

		id := s.listed(second).ID
		noError(t, founder.client.ChangeNode(ctx, id, api.ChangeNode{State: "draining"}))
		d.mustFill('c')
		second.mend()
		noError(t, founder.client.ChangeNode(ctx, id, api.ChangeNode{State: "up"}))
		s.mustFillQuorum(d, 'd')

		// A volume is not placed on a node that is offline, but its quorum still counts that node.
		second.crash()
		time.Sleep(10 * time.Second)
		noError(t, errorOf(founder.client.CreateVolume(ctx, api.CreateVolume{Name: "new", SizeBytes: 1 << 20, Target: iqn, LUN: new(1)})))
		d, err = d.session.attach(1)
		noError(t, err)
		founder.mustLackQuorum("new", d)
	})
}

// With -v, it prints the time from the request for a clone to its first acknowledged write.
func TestCloneTakesItsFirstWriteSoon(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, s := w.t, newPlacedSite(w, "xyz")
		for _, n := range s.nodes {
			n.syncDelay.Store(int64(time.Millisecond))
		}
		noError(t, errorOf(s.client().CreateSnapshot(t.Context(), "v", api.CreateSnapshot{Name: "s"})))
		var times []time.Duration
		for lun := 1; lun <= 9; lun++ {
			time.Sleep(time.Second)
			began, r := time.Now(), api.CloneVolume{Snapshot: "s", Name: fmt.Sprint("clone", lun), Target: iqn, LUN: &lun}
			noError(t, errorOf(s.nodes[lun%3].client.CloneVolume(t.Context(), "v", r)))
			d, err := s.disk.session.attach(lun)
			noError(t, err)
			s.mustFillQuorum(d, byte(lun))
			times = append(times, time.Since(began).Round(time.Millisecond))
		}
		slices.Sort(times)
		t.Logf("with the bucket %s away: median %s of %v", roundTrip, times[len(times)/2], times)
		if limit := 30 * roundTrip; slices.Max(times) > limit {
			t.Errorf("a clone took more than %s", limit)
		}
	})
}

func (n *simNode) deleteJournalFiles() {
	t, dir := n.site.w.t, filepath.Join(n.cfg.DataDir, "journal")
	files, err := n.disk.ReadDir(dir)
	noError(t, err)
	for _, f := range files {
		if !f.Dir {
			noError(t, n.disk.Remove(filepath.Join(dir, f.Name)))
		}
	}
}

func TestDeletedJournalIsNoCopy(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, s := w.t, newPlacedSite(w, "xyz")
		s.nodes[1].deleteJournalFiles()
		s.nodes[2].deleteJournalFiles()
		time.Sleep(10 * time.Second)
		s.nodes[0].mustLackQuorum("v", s.disk)
		for _, n := range s.nodes[1:] { // as the runbook says
			noError(t, n.client.Drain(t.Context()))
			noError(t, n.stop())
			n.deleteJournalFiles()
			noError(t, n.start())
		}
		s.awaitSettled()
		s.mustFillQuorum(s.disk, 'b')
	})
}

func TestDeletedJournalGetsNoVolume(t *testing.T) {
	for name, delay := range map[string]time.Duration{"noticed": 20 * time.Second, "not noticed yet": 0} {
		t.Run(name, func(t *testing.T) {
			runWorld(t, 1, func(w *simWorld) {
				t, s := w.t, newPlacedSite(w, "xyw")
				sound, damaged := s.nodes[0], s.nodes[1]
				damaged.deleteJournalFiles()
				time.Sleep(delay)
				noError(t, sound.client.StartMaintenance(t.Context(), s.listed(sound).ID, api.StartMaintenance{DurationSeconds: 3600}))
				time.Sleep(20 * time.Second)
				if raft := sound.gateway().member.Raft; !s.owns(sound) || s.holds(damaged) || raft.MaintenancePending(raft.ID()) == "" {
					t.Fatalf("the cluster relies on the damaged node: %+v", s.state().Configurations[0])
				}
				s.mustFillQuorum(s.disk, 'b')
				v, err := damaged.client.CreateVolume(t.Context(), api.CreateVolume{Name: "new", SizeBytes: 1 << 20})
				if err != nil || v.OwnerName != sound.name || v.Epoch != 1 {
					t.Errorf("a new volume is at %s in epoch %d: %v", v.OwnerName, v.Epoch, err)
				}
			})
		})
	}
}

// Only the owner's open files have the dirty data, so it must stay the owner until it has uploaded.
func TestDeletedJournalsOfAllNodesAreUploaded(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, s := w.t, newPlacedSite(w, "xyz")
		noError(t, errorOf(s.client().ChangeVolume(t.Context(), "v", api.ChangeVolume{RecoveryPointSeconds: new(3600.0)})))
		time.Sleep(time.Second)
		link := s.link(s.options.bucket)
		link.cut("")
		s.disk.mustFill('b')
		for _, n := range s.nodes {
			n.deleteJournalFiles()
		}
		time.Sleep(20 * time.Second)
		if v := s.nodes[0].describeVolume("v"); v.ContractMet || v.DirtyBytes == 0 {
			t.Errorf("contract met: %t, with %d dirty bytes", v.ContractMet, v.DirtyBytes)
		}
		link.heal()
		s.await("the write is uploaded", func() bool { return s.nodes[0].describeVolume("v").DirtyBytes == 0 })
		s.disk.mustHoldAt(s.nodes[0], 'b')
	})
}
