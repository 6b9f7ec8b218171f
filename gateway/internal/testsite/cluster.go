package testsite

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/network"
	"github.com/isergate/isergate/internal/network/simnet"
	"github.com/isergate/isergate/internal/sitetest"
)

// OwnNet returns 127.x.y, where no other test has nodes, in this process or another: each holds the last address of its own.
func OwnNet(t testing.TB) string {
	for {
		own := fmt.Sprintf("127.%d.%d", 1+rand.IntN(simnet.FirstSubnet-1), rand.IntN(250))
		l, err := net.Listen("tcp", own+".254:7400")
		if err == nil {
			t.Cleanup(func() { l.Close() })
			return own
		}
		if !errors.Is(err, syscall.EADDRINUSE) {
			t.Fatal(err)
		}
	}
}

// LongLease makes minutes of simulated time cheaper, for a test that does not depend on the lease.
func LongLease(c *config.Config) { c.Cluster.Lease = 15 * time.Second }

// StartCluster starts the members of a cluster, which have one bucket. A test must call it within InSimulatedTime.
func StartCluster(t testing.TB, members int, tune ...func(*config.Config)) (nodes []*Node, configs []config.Config) {
	t.Helper()
	for i := range members {
		c := NodeConfig(t)
		for _, change := range tune {
			change(&c)
		}
		if _, benchmark := t.(*testing.B); benchmark {
			c.Cluster.Listen, c.Portals[0].Listen = sitetest.FreeAddress(t), sitetest.FreeAddress(t)
		} else if network.Simulated(c.Cluster.Listen) == nil {
			t.Fatal("a cluster in real time loses its leases on a busy machine: use inSimulatedTime")
		}
		if i > 0 {
			c.Bucket = configs[0].Bucket
		}
		n := StartNode(t, c)
		var err error
		if i == 0 {
			err = n.InitCluster(t.Context())
		} else {
			var token api.Token
			if token, err = nodes[0].NewToken(t.Context(), api.NewToken{}); err == nil {
				err = n.JoinCluster(t.Context(), api.JoinCluster{Token: token.Token})
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		StopNode(t, n)
		n = StartNode(t, c)
		Until(t, "a new member hears of the cluster", func() bool { return n.Parts.Member.Ready() == nil })
		nodes, configs = append(nodes, n), append(configs, c)
	}
	if members%2 == 1 { // of an even number, one does not vote
		awaitVoters(t, nodes[0])
	}
	return nodes, configs
}

// awaitVoters waits until the cluster can lose a node. Replicas may be in sync before that.
func awaitVoters(t testing.TB, n *Node) {
	t.Helper()
	Until(t, "every node votes", func() bool {
		c, err := n.Cluster(t.Context())
		return err == nil && !slices.ContainsFunc(c.Nodes, func(n api.ClusterNode) bool { return !n.Voter || n.State != "up" })
	})
}

func OwnerOf(n *Node, id uuid.UUID) uuid.UUID {
	owner, _ := n.Parts.Member.Owner(id)
	return owner
}

// OwnerAndOther returns the owner of a volume, and another node.
func (s *WorldSite) OwnerAndOther(volume string) (owner, other *SimNode) {
	v, err := s.Client().Volume(s.W.T.Context(), volume)
	NoError(s.W.T, err)
	i := slices.IndexFunc(s.Nodes, func(n *SimNode) bool { return n.Gateway().Parts.Fleet.Self.String() == v.Owner })
	return s.Nodes[i], s.Nodes[(i+1)%len(s.Nodes)]
}

// Rejoin starts the nodes that are down, and lets their replicas catch up.
func (s *WorldSite) Rejoin() {
	NoError(s.W.T, s.Start())
	time.Sleep(10 * time.Second)
}

func (n *SimNode) DescribeVolume(name string) api.Volume {
	v, err := n.Client.Volume(n.Site.W.T.Context(), name)
	NoError(n.Site.W.T, err)
	return v
}

// MustLackQuorum checks that the reply, the barrier and the description agree.
func (n *SimNode) MustLackQuorum(name string, d *SimDisk) {
	t := n.Site.W.T
	t.Helper()
	const reason = "needs 2 replicas in sync"
	v := n.DescribeVolume(name)
	inSync := Those(v.Replicas, func(r api.Replica) bool { return r.InSync })
	if v.ContractMet || v.Survives.NodeFailures > 0 || len(inSync) != 1 || !strings.Contains(v.Reason, reason) {
		t.Errorf("contract met: %t (%s), survives %s, replicas %v", v.ContractMet, v.Reason, v.Survives.Text, v.Replicas)
	}
	_, err := n.Client.WaitVolume(t.Context(), name, api.WaitVolume{Level: "quorum", TimeoutSeconds: 1})
	if api.CodeOf(err) != api.CodeTimeout || !strings.Contains(err.Error(), reason) {
		t.Errorf("the wait for level quorum: %v", err)
	}
	if block := StampedBlock(1); d.Write(8192, block, true) == nil {
		t.Fatalf("a write was acknowledged, and is on %v", n.Site.DisksWith(block))
	}
}

// MustFillQuorum writes, and requires two disks to hold the data.
func (s *WorldSite) MustFillQuorum(d *SimDisk, b byte) {
	s.W.T.Helper()
	d.MustFill(b)
	if disks := s.DisksWith(bytes.Repeat([]byte{b}, 4096)); len(disks) < 2 {
		s.W.T.Fatalf("a write was acknowledged, and is on %v", disks)
	}
}

func (n *SimNode) DeleteJournalFiles() {
	t, dir := n.Site.W.T, filepath.Join(n.Cfg.DataDir, "journal")
	files, err := n.Disk.ReadDir(dir)
	NoError(t, err)
	for _, f := range files {
		if !f.Dir {
			NoError(t, n.Disk.Remove(filepath.Join(dir, f.Name)))
		}
	}
}

// DisksWith returns the nodes on which a block would survive a power cut.
func (s *WorldSite) DisksWith(block []byte) (names []string) {
	for _, n := range s.Nodes {
		if p := n.process.Load(); p != nil {
			p.mu.Lock() // the end of a crashed process replaces the disk
			if n.Disk.HoldsDurably(block) {
				names = append(names, n.Name)
			}
			p.mu.Unlock()
		}
	}
	return names
}

func (n *SimNode) ID() uuid.UUID { return n.Gateway().Parts.Member.Raft.ID() }
