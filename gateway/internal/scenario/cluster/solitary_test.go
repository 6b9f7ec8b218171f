package cluster

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/gateway/units"
)

// A host that sends one command at a time has its writes committed by the goroutine that receives its
// connection. When a journal stalls during such a commit, only that write waits. Reads need the
// owner's lease, so they also show that the lease holds.
func TestStalledSolitaryCommitStopsNothingElse(t *testing.T) {
	for _, c := range []struct {
		name    string
		nodes   int
		replica bool // its journal stalls, and not the owner's
	}{{"one node", 1, false}, {"owner", 3, false}, {"replica", 3, true}} {
		for _, transport := range []string{"tcp", "iser"} {
			t.Run(fmt.Sprint(c.name, " ", transport), func(t *testing.T) {
				RunWorld(t, 1, func(w *SimWorld) { stallSolitaryCommit(w, c.nodes, c.replica, transport) })
			})
		}
	}
}

func stallSolitaryCommit(w *SimWorld, nodes int, replica bool, transport string) {
	const lease, stall = time.Second, 1500 * time.Millisecond
	t := w.T
	s := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: nodes, Configure: func(c *config.Config) {
		c.Portals[0].Transport, c.ISER.Memory, c.Cluster.Lease = config.TransportAuto, 16*units.MiB, lease
	}})
	v := api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096, Target: IQN, LUN: new(0)}
	NoError(t, ErrorOf(s.Client().CreateVolume(t.Context(), v)))
	time.Sleep(5 * time.Second)
	owner, stalled := s.Nodes[0], s.Nodes[0]
	if nodes > 1 {
		owner, stalled = s.OwnerAndOther("v")
	}
	if !replica {
		stalled = owner
	}
	p := newLoadedPath(w, owner, transport, 0)
	disk, err := p.OpenLUN(t.Context(), 0)
	NoError(t, err)
	for range 40 { // enough to count as solitary
		NoError(t, disk.Write(t.Context(), 0, StampedBlock(1), false))
		time.Sleep(time.Millisecond)
	}

	stalled.SyncDelay.Store(int64(stall))
	began, written := time.Now(), make(chan error, 1)
	go func() { written <- disk.Write(t.Context(), 1, StampedBlock(2), false) }()
	time.Sleep(time.Millisecond)
	stalled.SyncDelay.Store(0)
	holds := func(lba uint64, stamp uint32) func(context.Context) error {
		return func(ctx context.Context) error {
			got := make([]byte, 4096)
			err := disk.Read(ctx, lba, got)
			if err == nil && !bytes.Equal(got, StampedBlock(stamp)) {
				err = fmt.Errorf("block %d does not hold write %d", lba, stamp)
			}
			return err
		}
	}
	for time.Since(began) < stall-100*time.Millisecond {
		p.promptly(t, "ping", func(ctx context.Context) error { return ErrorOf(p.Ping(ctx, nil)) })
		p.promptly(t, "path check", p.check)
		p.promptly(t, "read", holds(0, 1))
		if !replica && len(written) > 0 { // a replica may be left out instead
			t.Fatalf("the write has ended during the stall, with error %v", <-written)
		}
		time.Sleep(50 * time.Millisecond)
	}
	NoError(t, <-written)
	p.promptly(t, "read of the stalled write", holds(1, 2))
}
