package gateway

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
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
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/objectstore/backoff"
)

// ownNet returns 127.x.y, where no other test has nodes, in this process or another: each holds the last address of its own.
func ownNet(t testing.TB) string {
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

// startCluster starts the members of a cluster, which have one bucket. A test must call it within inSimulatedTime.
func startCluster(t testing.TB, members int, tune ...func(*config.Config)) (nodes []*Node, configs []config.Config) {
	t.Helper()
	for i := range members {
		c := testConfig(t)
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
		n := startNode(t, c)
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
		stopNode(t, n)
		n = startNode(t, c)
		until(t, "a new member hears of the cluster", func() bool { return n.member.Ready() == nil })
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
	until(t, "every node votes", func() bool {
		c, err := n.Cluster(t.Context())
		return err == nil && !slices.ContainsFunc(c.Nodes, func(n api.ClusterNode) bool { return !n.Voter || n.State != "up" })
	})
}

func ownerOf(n *Node, id uuid.UUID) uuid.UUID {
	owner, _ := n.member.Owner(id)
	return owner
}

func until(t testing.TB, what string, is func() bool) {
	t.Helper()
	pause := backoff.New(time.Millisecond, 20*time.Millisecond)
	for end := time.Now().Add(5 * time.Minute); !is(); time.Sleep(pause.Next()) {
		if time.Now().After(end) {
			t.Fatal("waited in vain: " + what)
		}
	}
}

// A node whose address for the others is taken, or is not this machine's, becomes no member: it could not start as one.
func TestEnterUnreachable(t *testing.T) {
	t.Parallel()
	c := testConfig(t)
	c.Cluster.Listen = ownNet(t) + ".254:7400" // which ownNet holds
	n := startNode(t, c)
	for range 2 {
		err := n.InitCluster(t.Context())
		if api.CodeOf(err) != api.CodeConflict || !strings.Contains(err.Error(), "--cluster-listen") {
			t.Errorf("%s: %v", n.cfg.Cluster.Listen, err)
		}
		if err := n.JoinCluster(t.Context(), api.JoinCluster{Token: "x"}); api.CodeOf(err) != api.CodeConflict {
			t.Errorf("%s: join: %v", n.cfg.Cluster.Listen, err)
		}
		n.cfg.Cluster.Listen = "192.0.2.1:7400"
	}
}

// A node tells initiators to use its own path only while it may serve the volume.
func TestPathWithoutLease(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		c := testConfig(t)
		n := startNode(t, c)
		if err := n.InitCluster(t.Context()); err != nil {
			t.Fatal(err)
		}
		stopNode(t, n)
		n = startNode(t, c)
		v := createVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})
		state := func() scsi.AccessState {
			var paths scsi.Options
			v.Copy.Paths(&paths)
			groups := paths.PortGroups(scsi.Nexus{})
			if len(groups) != 1 {
				t.Fatalf("%d groups: %+v", len(groups), groups)
			}
			return groups[0].State
		}
		if s := state(); s != scsi.ActiveOptimized {
			t.Errorf("the owner's path is in state %v", s)
		}
		// As if it were cut off: its lease runs out, and it does not hear that the others have noticed.
		if err := n.member.Raft.Close(); err != nil {
			t.Fatal(err)
		}
		for n.member.Raft.Lease().Holds(time.Now()) {
			time.Sleep(10 * time.Millisecond)
		}
		if is, err := n.Status(t.Context()); err != nil || is.Cluster != "cut off" {
			t.Errorf("status of a node that is cut off: %q, %v", is.Cluster, err)
		}
		if s := state(); s == scsi.ActiveOptimized {
			t.Error("initiators are sent to a node that serves nothing")
		}
	})
}
