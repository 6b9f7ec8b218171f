package volumes

import (
	"slices"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/iser/scsi"
)

func TestRecoveryPointAndCostAcrossFailover(t *testing.T) {
	InSimulatedTime(t, func(t *testing.T) {
		nodes, _ := StartCluster(t, 3)
		ctx := t.Context()
		id := CreateVolume(t, nodes[0], api.CreateVolume{Name: "v", SizeBytes: 1 << 20, RecoveryPointSeconds: 3600, Target: IQN}).ID
		spec := api.ScheduleSpec{Name: "auto", Volumes: []string{"v"}, KeepYearly: 2, At: "02:30", TimeZone: "Asia/Tokyo"}
		if _, err := nodes[0].CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: spec}); err != nil {
			t.Fatal(err)
		}
		at := slices.IndexFunc(nodes, func(n *Node) bool { return n.Parts.Member.Raft.ID() == OwnerOf(nodes[0], id) })
		owner, peer := nodes[at], SocketClient(t, nodes[(at+1)%3])
		Until(t, "the replicas are in sync and the snapshot is uploaded", func() bool {
			v, _ := peer.Volume(ctx, "v")
			all, _ := peer.Snapshots(ctx, "v")
			return len(v.Replicas) == 3 && !slices.ContainsFunc(v.Replicas, func(r api.Replica) bool { return !r.InSync }) && len(all) == 1 && all[0].Level == "object"
		})
		if _, err := peer.CollectVolume(ctx, "v", api.CollectVolume{DryRun: true}); err != nil {
			t.Fatal(err)
		}
		Until(t, "a replica reports the owner's cost", func() bool {
			c, err := peer.Cost(ctx)
			return err == nil && len(c.Unreachable) == 0 && c.Storage > 0
		})

		StopNode(t, owner)
		Until(t, "another node serves the volume", func() bool {
			v, _ := peer.Volume(ctx, "v")
			return v.State == "available" && v.Owner != owner.Parts.Member.Raft.ID().String()
		})
		for _, n := range slices.Delete(nodes, at, at+1) {
			if s := n.VolumeByID(id).Status(); s.RecoveryPoint.Seconds() != 3600 {
				t.Errorf("the engine has a recovery point of %s", s.RecoveryPoint)
			}
		}
		if all, err := peer.Schedules(ctx); err != nil || all[0].KeepYearly != 2 || all[0].At != spec.At || all[0].TimeZone != spec.TimeZone {
			t.Errorf("%+v, %v", all, err)
		}
		if c, err := peer.Cost(ctx); err != nil || len(c.Unreachable) != 1 || len(c.Volumes) != 1 {
			t.Errorf("without a node: %+v, %v", c, err)
		}
	})
}

// The owner's own journal stays below the level at which it uploads unasked.
func TestReplicaAsksForUpload(t *testing.T) {
	InSimulatedTime(t, func(t *testing.T) {
		nodes, _ := StartCluster(t, 2)
		write := func(r api.CreateVolume, mib int) (dirty func() int64) {
			id := CreateVolume(t, nodes[0], r).ID
			owner := nodes[slices.IndexFunc(nodes, func(n *Node) bool { return n.Parts.Member.Raft.ID() == OwnerOf(nodes[0], id) })]
			Until(t, "the replica is in sync", func() bool { return len(owner.Parts.Member.Raft.State().Configuration(id).InSync) == 2 })
			for range mib {
				landing, err := owner.VolumeByID(id).Medium().Reserve(t.Context(), scsi.Extent{Blocks: 2048})
				if err != nil {
					t.Fatal(err)
				}
				for _, b := range landing.Buffers() {
					b[0] = 1
				}
				if err := landing.Commit(t.Context(), false); err != nil {
					t.Fatal(err)
				}
			}
			return func() int64 { return owner.VolumeByID(id).Status().DirtyBytes }
		}
		dirty := write(api.CreateVolume{Name: "slow", SizeBytes: 1 << 20, RecoveryPointSeconds: 3600}, 1)
		if dirty() == 0 {
			t.Fatal("uploaded early")
		}
		write(api.CreateVolume{Name: "busy", SizeBytes: 1 << 20}, 68)
		Until(t, "the slow volume is uploaded", func() bool { return dirty() == 0 })
	})
}
