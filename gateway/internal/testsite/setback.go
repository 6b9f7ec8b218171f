package testsite

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
)

// DiskImage is a snapshot of a machine. It can be restored once.
type DiskImage struct {
	disk *vfs.Mem
	maps *homemap.Mem
	dir  string
}

type DiskParts string

const (
	WholeMachine DiskParts = "whole machine"
	JournalDisk  DiskParts = "journal disk" // with the read cache
	DataDisk     DiskParts = "data disk"    // with the Raft log and the maps
)

func (n *SimNode) TakeImage() DiskImage {
	time.Sleep(time.Nanosecond) // all other goroutines block first
	w := n.Site.W
	image := DiskImage{maps: n.Maps.CrashClone(), dir: w.T.TempDir()}
	image.disk = n.Disk.CrashClone(rand.New(rand.NewPCG(w.Seed, 0)), vfs.CrashOptions{})
	err := os.CopyFS(image.dir, os.DirFS(n.Cfg.DataDir))
	for errors.Is(err, fs.ErrNotExist) && os.RemoveAll(image.dir) == nil { // a file was being renamed
		err = os.CopyFS(image.dir, os.DirFS(n.Cfg.DataDir))
	}
	NoError(w.T, err)
	return image
}

// Revert crashes the node, and restores parts of an image.
func (n *SimNode) Revert(image DiskImage, parts DiskParts) {
	n.Crash()
	_ = n.Stop()
	if parts != DataDisk {
		n.Disk = image.disk
	}
	if parts != JournalDisk {
		n.Maps = image.maps
		NoError(n.Site.W.T, errors.Join(os.RemoveAll(n.Cfg.DataDir), os.CopyFS(n.Cfg.DataDir, os.DirFS(image.dir))))
	}
}

// Redundant returns an error unless the cluster survives the loss of any node.
func (s *WorldSite) Redundant() error {
	if survival := s.Nodes[0].Gateway().Parts.Member.Raft.Survival(); survival == nil || survival.NodeFailures == 0 {
		return errors.New("the cluster needs all its nodes")
	}
	return nil
}

// ReplicatedDisk returns a cluster with one volume, and its nodes with the owner first.
func ReplicatedDisk(w *SimWorld) (*WorldSite, *SimDisk, []*SimNode) {
	site := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3})
	d := WorldDisk(site.Nodes[0], api.CreateVolume{Ack: "quorum"})
	d.MustFill('a')
	NoError(w.T, RetrySimulated(site.Redundant))
	owner := slices.IndexFunc(site.Nodes, (*SimNode).ownsDisk)
	return site, d, slices.Concat(site.Nodes[owner:], site.Nodes[:owner])
}

func (n *SimNode) ownsDisk() bool {
	raft := n.Gateway().Parts.Member.Raft
	return raft.State().Configurations[0].Owner == raft.ID()
}

// MustServe makes a node the owner, and checks its copy.
func (n *SimNode) MustServe(d *SimDisk, content byte) {
	t := n.Site.W.T
	t.Helper()
	NoError(t, RetrySimulated(func() error {
		if n.ownsDisk() {
			return nil
		}
		raft := n.Gateway().Parts.Member.Raft
		c := raft.State().Configurations[0]
		return errors.Join(fmt.Errorf("%s is not the owner", n.Name), raft.HandOver(t.Context(), meta.Move{Volume: c.Volume, Version: c.Version, Owner: raft.ID()}))
	}))
	d.MustHoldAt(n, content)
}

// BackUp takes an image of some nodes. restore cuts the site's power, and sets those nodes back.
func (s *WorldSite) BackUp(parts DiskParts, nodes ...*SimNode) (restore func()) {
	var images []DiskImage
	for _, n := range nodes {
		images = append(images, n.TakeImage())
	}
	return func() {
		s.Crash()
		for i, n := range nodes {
			n.Revert(images[i], parts)
		}
	}
}

func (s *WorldSite) CutPower() {
	s.Crash()
	NoError(s.W.T, s.Start())
}

// Reports returns an error unless a problem is open for a volume.
func (s *WorldSite) Reports(id, volume string) error {
	health, err := s.Client().Health(s.W.T.Context())
	matches := func(p api.Problem) bool { return p.ID == id && slices.Contains(p.Volumes, volume) }
	if err == nil && !slices.ContainsFunc(health.Problems, matches) {
		return fmt.Errorf("%s is not open for %s: %+v", id, volume, health.Problems)
	}
	return err
}

func (s *WorldSite) ReportsSetBack(volume string) error {
	return errors.Join(s.Reports("writes_lost", volume), s.Reports("volume_not_served:set_back", volume))
}
