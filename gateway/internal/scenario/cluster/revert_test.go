package cluster

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cluster"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestStartFromEarlierDisk(t *testing.T) {
	for _, c := range []struct {
		name              string
		parts             DiskParts
		uploaded, orderly bool
		node              int // 0 is the owner
	}{
		{name: "owner", parts: WholeMachine},
		{name: "owner, uploaded", parts: WholeMachine, uploaded: true},
		{name: "owner", parts: JournalDisk},
		{name: "replica, uploaded, orderly stop", parts: JournalDisk, uploaded: true, orderly: true, node: 2},
		{name: "owner, uploaded, orderly stop", parts: DataDisk, uploaded: true, orderly: true},
	} {
		t.Run(c.name+", "+string(c.parts), func(t *testing.T) {
			RunWorld(t, 1, func(w *SimWorld) {
				t := w.T
				site, d, nodes := ReplicatedDisk(w)
				n, link := nodes[c.node], site.Link(site.Options.Bucket)
				NoError(t, nodes[0].Client.Drain(t.Context()))
				image := n.TakeImage()
				if !c.uploaded {
					link.Cut("")
				}
				d.MustFill('b')
				if c.uploaded {
					NoError(t, nodes[0].Client.Drain(t.Context()))
					time.Sleep(3 * time.Second)
				}
				if c.orderly {
					for _, n := range nodes {
						NoError(t, n.Stop())
					}
				}
				site.Crash()
				n.Revert(image, c.parts)
				link.Heal()
				NoError(t, site.Start())
				d.MustHoldAt(n, 'b')
				n.MustServe(d, 'b')
				d.MustFill('c')
				NoError(t, n.Client.Drain(t.Context()))
				NoError(t, RetrySimulated(site.Redundant))
				if logs := w.Logs(); strings.Contains(logs, "damaged") || strings.Contains(logs, "unverified") {
					t.Fatal(logs)
				}
			})
		})
	}
}

// The witness is restored while the servers run, and later holds the only surviving copy of a write.
func TestWitnessStartsFromEarlierDisk(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		s := NewPlacedSite(w, "abw")
		first, second, witness := s.Nodes[0], s.Nodes[1], s.Nodes[2]
		s.Link(s.Options.Bucket).Cut("")
		image := witness.TakeImage()
		second.Crash()
		s.Await("the second server is out of sync", func() bool { return !s.Holds(second) })
		s.Disk.MustFill('b')
		NoError(w.T, witness.Stop())
		witness.Revert(image, JournalDisk)
		NoError(w.T, witness.Start())
		time.Sleep(5 * time.Second)
		first.Crash()
		NoError(w.T, second.Start())
		s.Await("the second server takes over", func() bool { return second.Gateway().Parts.Member.Ready() == nil && s.Owns(second) })
		s.Disk.MustHoldAt(second, 'b')
	})
}

// The reverted node and a node that was down both have an old in-sync set. They must not elect a leader.
func TestRevertedNodeDoesNotVote(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		site, d, nodes := ReplicatedDisk(w)
		reverted, intact, lagging := nodes[0], nodes[1], nodes[2]
		site.Link(site.Options.Bucket).Cut("")
		image := reverted.TakeImage()
		time.Sleep(3 * time.Second)
		lagging.Crash()
		time.Sleep(8 * time.Second)
		d.MustHoldAt(intact, 'a')
		d.MustFill('b')
		site.Crash()
		reverted.Revert(image, WholeMachine)
		site.Link(site.Options.Bucket).Heal()
		NoError(w.T, errors.Join(reverted.Start(), lagging.Start()))
		time.Sleep(10 * time.Second)
		NoError(w.T, site.Start())
		d.MustHoldAt(lagging, 'b')
	})
}

func TestAllNodesStartFromEarlierDisks(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		site, d, nodes := ReplicatedDisk(w)
		var images []DiskImage
		for _, n := range nodes {
			time.Sleep(3 * time.Second)
			images = append(images, n.TakeImage())
		}
		site.Crash()
		for i, n := range nodes {
			n.Revert(images[i], WholeMachine)
		}
		NoError(w.T, site.Start())
		d.MustHoldAt(nodes[0], 'a')
	})
}

func TestAnyTwoNodesServeAfterPowerCut(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		site, d, nodes := ReplicatedDisk(w)
		for i := range nodes { // from the second round on, one of the two is out of sync
			site.Crash()
			NoError(w.T, errors.Join(nodes[(i+1)%3].Start(), nodes[(i+2)%3].Start()))
			time.Sleep(8 * time.Second)
			d.MustHoldAt(nodes[(i+1)%3], 'a'+byte(i))
			d.MustFill('b' + byte(i))
		}
	})
}

func TestRevertedSoleVoterIsRefused(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		n := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 2}).Nodes[0]
		image := n.TakeImage()
		time.Sleep(4 * time.Second)
		n.Revert(image, WholeMachine)
		NoError(w.T, n.Start())
		time.Sleep(3 * time.Second)
		if status := n.Gateway().Parts.Member.Raft.Status(); !errors.Is(status.Err, cluster.ErrCopy) {
			w.T.Fatalf("status %+v, want a refusal", status)
		}
	})
}
