package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/iser/scsi"
)

// A node whose address for the others is taken, or is not this machine's, becomes no member: it could not start as one.
func TestEnterUnreachable(t *testing.T) {
	t.Parallel()
	c := NodeConfig(t)
	c.Cluster.Listen = OwnNet(t) + ".254:7400" // which OwnNet holds
	n := StartNode(t, c)
	for range 2 {
		err := n.InitCluster(t.Context())
		if api.CodeOf(err) != api.CodeConflict || !strings.Contains(err.Error(), "--cluster-listen") {
			t.Errorf("%s: %v", n.Parts.Cfg.Cluster.Listen, err)
		}
		if err := n.JoinCluster(t.Context(), api.JoinCluster{Token: "x"}); api.CodeOf(err) != api.CodeConflict {
			t.Errorf("%s: join: %v", n.Parts.Cfg.Cluster.Listen, err)
		}
		n.Parts.Cfg.Cluster.Listen = "192.0.2.1:7400"
	}
}

// A node tells initiators to use its own path only while it may serve the volume.
func TestPathWithoutLease(t *testing.T) {
	InSimulatedTime(t, func(t *testing.T) {
		c := NodeConfig(t)
		n := StartNode(t, c)
		if err := n.InitCluster(t.Context()); err != nil {
			t.Fatal(err)
		}
		StopNode(t, n)
		n = StartNode(t, c)
		v := CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})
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
		if err := n.Parts.Member.Raft.Close(); err != nil {
			t.Fatal(err)
		}
		for n.Parts.Member.Raft.Lease().Holds(time.Now()) {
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
