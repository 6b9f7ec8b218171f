package gateway

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
)

// diskImage is a snapshot of a machine. It can be restored once.
type diskImage struct {
	disk *vfs.Mem
	maps *homemap.Mem
	dir  string
}

type diskParts string

const (
	wholeMachine diskParts = "whole machine"
	journalDisk  diskParts = "journal disk" // with the read cache
	dataDisk     diskParts = "data disk"    // with the Raft log and the maps
)

func (n *simNode) takeImage() diskImage {
	time.Sleep(time.Nanosecond) // all other goroutines block first
	w := n.site.w
	image := diskImage{maps: n.maps.CrashClone(), dir: w.t.TempDir()}
	image.disk = n.disk.CrashClone(rand.New(rand.NewPCG(w.seed, 0)), vfs.CrashOptions{})
	err := os.CopyFS(image.dir, os.DirFS(n.cfg.DataDir))
	for errors.Is(err, fs.ErrNotExist) && os.RemoveAll(image.dir) == nil { // a file was being renamed
		err = os.CopyFS(image.dir, os.DirFS(n.cfg.DataDir))
	}
	noError(w.t, err)
	return image
}

// revert crashes the node, and restores parts of an image.
func (n *simNode) revert(image diskImage, parts diskParts) {
	n.crash()
	_ = n.stop()
	if parts != dataDisk {
		n.disk = image.disk
	}
	if parts != journalDisk {
		n.maps = image.maps
		noError(n.site.w.t, errors.Join(os.RemoveAll(n.cfg.DataDir), os.CopyFS(n.cfg.DataDir, os.DirFS(image.dir))))
	}
}

// redundant returns an error unless the cluster survives the loss of any node.
func (s *worldSite) redundant() error {
	if survival := s.nodes[0].gateway().member.Raft.Survival(); survival == nil || survival.NodeFailures == 0 {
		return errors.New("the cluster needs all its nodes")
	}
	return nil
}

// replicatedDisk returns a cluster with one volume, and its nodes with the owner first.
func replicatedDisk(w *simWorld) (*worldSite, *simDisk, []*simNode) {
	site := w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: 3})
	d := worldDisk(site.nodes[0], api.CreateVolume{Ack: "quorum"})
	d.mustFill('a')
	noError(w.t, retrySimulated(site.redundant))
	owner := slices.IndexFunc(site.nodes, (*simNode).ownsDisk)
	return site, d, slices.Concat(site.nodes[owner:], site.nodes[:owner])
}

func (n *simNode) ownsDisk() bool {
	raft := n.gateway().member.Raft
	return raft.State().Configurations[0].Owner == raft.ID()
}

// mustServe makes a node the owner, and checks its copy.
func (n *simNode) mustServe(d *simDisk, content byte) {
	t := n.site.w.t
	t.Helper()
	noError(t, retrySimulated(func() error {
		if n.ownsDisk() {
			return nil
		}
		raft := n.gateway().member.Raft
		c := raft.State().Configurations[0]
		return errors.Join(fmt.Errorf("%s is not the owner", n.name), raft.HandOver(t.Context(), meta.Move{Volume: c.Volume, Version: c.Version, Owner: raft.ID()}))
	}))
	d.mustHoldAt(n, content)
}

func TestStartFromEarlierDisk(t *testing.T) {
	for _, c := range []struct {
		name              string
		parts             diskParts
		uploaded, orderly bool
		node              int // 0 is the owner
	}{
		{name: "owner", parts: wholeMachine},
		{name: "owner, uploaded", parts: wholeMachine, uploaded: true},
		{name: "owner", parts: journalDisk},
		{name: "replica, uploaded, orderly stop", parts: journalDisk, uploaded: true, orderly: true, node: 2},
		{name: "owner, uploaded, orderly stop", parts: dataDisk, uploaded: true, orderly: true},
	} {
		t.Run(c.name+", "+string(c.parts), func(t *testing.T) {
			runWorld(t, 1, func(w *simWorld) {
				t := w.t
				site, d, nodes := replicatedDisk(w)
				n, link := nodes[c.node], site.link(site.options.bucket)
				noError(t, nodes[0].client.Drain(t.Context()))
				image := n.takeImage()
				if !c.uploaded {
					link.cut("")
				}
				d.mustFill('b')
				if c.uploaded {
					noError(t, nodes[0].client.Drain(t.Context()))
					time.Sleep(3 * time.Second)
				}
				if c.orderly {
					for _, n := range nodes {
						noError(t, n.stop())
					}
				}
				site.crash()
				n.revert(image, c.parts)
				link.heal()
				noError(t, site.start())
				d.mustHoldAt(n, 'b')
				n.mustServe(d, 'b')
				d.mustFill('c')
				noError(t, n.client.Drain(t.Context()))
				noError(t, retrySimulated(site.redundant))
				if logs := w.logs(); strings.Contains(logs, "damaged") || strings.Contains(logs, "unverified") {
					t.Fatal(logs)
				}
			})
		})
	}
}

// The witness is restored while the servers run, and later holds the only surviving copy of a write.
func TestWitnessStartsFromEarlierDisk(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		s := newPlacedSite(w, "abw")
		first, second, witness := s.nodes[0], s.nodes[1], s.nodes[2]
		s.link(s.options.bucket).cut("")
		image := witness.takeImage()
		second.crash()
		s.await("the second server is out of sync", func() bool { return !s.holds(second) })
		s.disk.mustFill('b')
		noError(w.t, witness.stop())
		witness.revert(image, journalDisk)
		noError(w.t, witness.start())
		time.Sleep(5 * time.Second)
		first.crash()
		noError(w.t, second.start())
		s.await("the second server takes over", func() bool { return second.gateway().member.Ready() == nil && s.owns(second) })
		s.disk.mustHoldAt(second, 'b')
	})
}

// The reverted node and a node that was down both have an old in-sync set. They must not elect a leader.
func TestRevertedNodeDoesNotVote(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		site, d, nodes := replicatedDisk(w)
		reverted, intact, lagging := nodes[0], nodes[1], nodes[2]
		site.link(site.options.bucket).cut("")
		image := reverted.takeImage()
		time.Sleep(3 * time.Second)
		lagging.crash()
		time.Sleep(8 * time.Second)
		d.mustHoldAt(intact, 'a')
		d.mustFill('b')
		site.crash()
		reverted.revert(image, wholeMachine)
		site.link(site.options.bucket).heal()
		noError(w.t, errors.Join(reverted.start(), lagging.start()))
		time.Sleep(10 * time.Second)
		noError(w.t, site.start())
		d.mustHoldAt(lagging, 'b')
	})
}

func TestAllNodesStartFromEarlierDisks(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		site, d, nodes := replicatedDisk(w)
		var images []diskImage
		for _, n := range nodes {
			time.Sleep(3 * time.Second)
			images = append(images, n.takeImage())
		}
		site.crash()
		for i, n := range nodes {
			n.revert(images[i], wholeMachine)
		}
		noError(w.t, site.start())
		d.mustHoldAt(nodes[0], 'a')
	})
}

func TestAnyTwoNodesServeAfterPowerCut(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		site, d, nodes := replicatedDisk(w)
		for i := range nodes { // from the second round on, one of the two is out of sync
			site.crash()
			noError(w.t, errors.Join(nodes[(i+1)%3].start(), nodes[(i+2)%3].start()))
			time.Sleep(8 * time.Second)
			d.mustHoldAt(nodes[(i+1)%3], 'a'+byte(i))
			d.mustFill('b' + byte(i))
		}
	})
}

func TestRevertedSoleVoterIsRefused(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		n := w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: 2}).nodes[0]
		image := n.takeImage()
		time.Sleep(4 * time.Second)
		n.revert(image, wholeMachine)
		noError(w.t, n.start())
		time.Sleep(3 * time.Second)
		if status := n.gateway().member.Raft.Status(); !errors.Is(status.Err, cluster.ErrCopy) {
			w.t.Fatalf("status %+v, want a refusal", status)
		}
	})
}
